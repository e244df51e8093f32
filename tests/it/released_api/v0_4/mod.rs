//! Matches every exhaustive struct and enum of release 0.4 with a pattern that names all its fields and variants.
//!
//! These files only have to compile. If one does not, a released type has gained or lost a field or variant, which
//! breaks the literals and patterns of its users. Undo that change, and put the addition into a new type, or into one
//! that is `#[non_exhaustive]`.
//!
//! The lists come from rustdoc's pages for `src/compat` and `client`. A type with several paths is listed once. A struct
//! with private fields is not listed, because users can neither build it nor match it without `..`. The fields of a
//! tuple are listed by their positions.

macro_rules! released_structs {
    ($($($module:ident)::+ : $($name:ident $(<$parameter:ty>)? { $($field:tt)* })+;)+) => {
        $(const _: () = {
            use corediscover::$($module)::+ as module;
            $(const _: fn(&module::$name $(<$parameter>)?) = |module::$name { $($field: _),* }| {};)+
        };)+
    };
}

macro_rules! released_enums {
    ($($($module:ident)::+ : $($name:ident { $($variant:ident $({ $($field:tt)* })?),+ })+;)+) => {
        $(const _: () = {
            use corediscover::$($module)::+ as module;
            $(const _: fn(&module::$name) = |value| match value {
                $(module::$name::$variant { $($($field: _),*)? })|+ => {}
            };)+
        };)+
    };
}

mod model_enums;
mod model_structs;
mod other_enums;
mod other_structs;
