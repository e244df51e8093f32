//! Request and response types for ACL tokens, policies and roles.

mod auth_method;
mod check;
mod explanation;
mod question;
mod request;
mod rows;
#[cfg(test)]
mod tests;

pub use self::auth_method::{
    AuthMethodRequest, AuthMethodRow, BindingRuleRow, LoginRequest, decode_binding_rule,
};
pub(crate) use self::check::is_identity;
pub use self::check::{changed_token, check_id, check_policy, check_role, new_token, preview};
pub use self::explanation::{DecidedBy, Explanation, RuleRow, parse_permission};
pub use self::question::{AnswerRow, Question, decode_questions};
pub use self::request::{
    GivenToken, bootstrap_secret, decode_policy, decode_role, decode_token, template_variable,
};
pub use self::rows::{PolicyRow, PolicyStub, ReplicationRow, RoleRow, TemplateRow, TokenRow};
