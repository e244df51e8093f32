//! Request and response types for ACL tokens, policies and roles.

mod check;
mod question;
mod request;
mod rows;
#[cfg(test)]
mod tests;

pub use self::check::{changed_token, check_id, check_policy, check_role, new_token, preview};
pub use self::question::{AnswerRow, Question, decode_questions};
pub use self::request::{
    GivenToken, bootstrap_secret, decode_policy, decode_role, decode_token, template_variable,
};
pub use self::rows::{PolicyRow, PolicyStub, ReplicationRow, RoleRow, TemplateRow, TokenRow};
