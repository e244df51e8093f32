//! The released paths below `corediscover::render`.

pub use corediscover_template::{
    Command, Environment, FileSettings, PATH_PLACE, Preview, Print, Progress, QuerySettings,
    QuerySettings as Asking, Renderer, Retry, Settings, Source, TemplateSettings, UnwrappedToken,
    VaultSettings, Wait,
};
pub mod model {
    pub use corediscover_template::model::{
        Answer, AnswerError, Facts, FileToWrite, Language, Operation, Options, Phase, Question, Rendered,
        Scope, Template, TemplateError, VaultQuery,
    };
}
