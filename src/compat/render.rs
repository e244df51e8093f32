//! The released paths below `corediscover::render`.

pub use corediscover_template::{
    Command, Environment, FileSettings, PATH_PLACE, Preview, Print, Progress, QuerySettings,
    QuerySettings as Asking, Renderer, Retry, Settings, Source, TemplateSettings, UnwrappedToken,
    VaultSettings, Wait,
};

pub use super::model::template as model;
