//! The subset of Go's type system that templates use. Types determine which values a function accepts, the
//! value of a missing key, and the wording of errors.

use std::fmt;

/// A Go type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Type {
    /// `interface {}`: a value of any type.
    Any,
    /// `reflect.Value`: the parameter type of functions that accept even an untyped nil.
    Reflect,
    Bool,
    Int,
    Int64,
    Uint8,
    Uint64,
    Float64,
    String,
    /// `json.Number`.
    Number,
    Time,
    Duration,
    /// A slice.
    List(&'static Type),
    /// `dependency.ServiceTags`, a slice of strings with a method.
    Tags,
    /// `api.HealthChecks`, a slice of checks with a method.
    Checks,
    Map(&'static Type, &'static Type),
    Struct(&'static Schema),
    Pointer(&'static Schema),
    /// The type that `loop` returns.
    Channel,
    /// The type that `scratch` returns.
    Scratch,
}

/// A struct type.
#[derive(Debug)]
pub(crate) struct Schema {
    pub(crate) name: &'static str,
    pub(crate) fields: &'static [Field],
}

/// A field of a struct.
#[derive(Debug)]
pub(crate) struct Field {
    pub(crate) name: &'static str,
    pub(crate) of: Type,
    /// The field's name in JSON.
    pub(crate) json: &'static str,
    /// Whether the field is omitted from JSON when it is empty.
    pub(crate) omit_empty: bool,
}

impl PartialEq for Schema {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Schema {}

impl Field {
    pub(crate) const fn new(name: &'static str, of: Type) -> Self {
        Self { name, of, json: name, omit_empty: false }
    }

    pub(crate) const fn optional(name: &'static str, of: Type) -> Self {
        Self { name, of, json: name, omit_empty: true }
    }

    pub(crate) const fn called(name: &'static str, json: &'static str, of: Type) -> Self {
        Self { name, of, json, omit_empty: false }
    }
}

impl Schema {
    pub(crate) fn position(&self, field: &str) -> Option<usize> {
        self.fields.iter().position(|one| one.name == field)
    }
}

pub(crate) const TEXTS: Type = Type::List(&Type::String);
pub(crate) const LIST: Type = Type::List(&Type::Any);
pub(crate) const INTS: Type = Type::List(&Type::Int);
pub(crate) const MAP: Type = Type::Map(&Type::String, &Type::Any);
pub(crate) const TEXT_MAP: Type = Type::Map(&Type::String, &Type::String);
/// The type of the maps that `parseYAML` returns.
pub(crate) const ANY_MAP: Type = Type::Map(&Type::Any, &Type::Any);

/// `reflect.Kind`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Bool,
    Int,
    Uint,
    Float,
    String,
    Slice,
    Map,
    Struct,
    Pointer,
    Channel,
    Interface,
}

impl Type {
    /// The element type of a slice, map or channel.
    pub(crate) fn element(self) -> Self {
        match self {
            Self::List(element) | Self::Map(_, element) => *element,
            Self::Tags => Self::String,
            Self::Checks => Self::Pointer(&super::records::HEALTH_CHECK),
            Self::Channel => Self::Int64,
            _ => Self::Any,
        }
    }

    pub(crate) fn kind(self) -> Kind {
        match self {
            Self::Any => Kind::Interface,
            Self::Bool => Kind::Bool,
            Self::Int | Self::Int64 | Self::Duration => Kind::Int,
            Self::Uint8 | Self::Uint64 => Kind::Uint,
            Self::Float64 => Kind::Float,
            Self::String | Self::Number => Kind::String,
            Self::List(_) | Self::Tags | Self::Checks => Kind::Slice,
            Self::Map(..) => Kind::Map,
            Self::Struct(_) | Self::Time | Self::Reflect => Kind::Struct,
            Self::Pointer(_) | Self::Scratch => Kind::Pointer,
            Self::Channel => Kind::Channel,
        }
    }

    /// The name of the type's kind, as used by `sprig_kindOf` and some errors.
    pub(crate) fn kind_name(self) -> &'static str {
        match self {
            Self::Int64 | Self::Duration => "int64",
            Self::Uint8 => "uint8",
            Self::Uint64 => "uint64",
            Self::Float64 => "float64",
            _ => match self.kind() {
                Kind::Bool => "bool",
                Kind::Int => "int",
                Kind::Uint => "uint",
                Kind::Float => "float64",
                Kind::String => "string",
                Kind::Slice => "slice",
                Kind::Map => "map",
                Kind::Struct => "struct",
                Kind::Pointer => "ptr",
                Kind::Channel => "chan",
                Kind::Interface => "interface",
            },
        }
    }

    /// Whether nil can be assigned to it.
    pub(crate) fn can_be_nil(self) -> bool {
        matches!(self, Self::Reflect)
            || matches!(
                self.kind(),
                Kind::Slice | Kind::Map | Kind::Pointer | Kind::Channel | Kind::Interface
            )
    }

    /// Whether a value of this type is assignable to `other` without conversion.
    pub(crate) fn fits(self, other: Self) -> bool {
        let plain = |of| if of == Self::Tags { TEXTS } else { of };
        // A named type is assignable to an unnamed type with the same structure, but not to another named type.
        matches!(other, Self::Any | Self::Reflect) || self == other || plain(self) == plain(other)
    }
}

/// Formats the type like `%T`.
impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("interface {}"),
            Self::Reflect => f.write_str("reflect.Value"),
            Self::Number => f.write_str("json.Number"),
            Self::Time => f.write_str("time.Time"),
            Self::Duration => f.write_str("time.Duration"),
            Self::List(element) => write!(f, "[]{element}"),
            Self::Tags => f.write_str("dependency.ServiceTags"),
            Self::Checks => f.write_str("api.HealthChecks"),
            Self::Map(key, element) => write!(f, "map[{key}]{element}"),
            Self::Struct(schema) => f.write_str(schema.name),
            Self::Pointer(schema) => write!(f, "*{}", schema.name),
            Self::Channel => f.write_str("<-chan int64"),
            Self::Scratch => f.write_str("*template.Scratch"),
            Self::Bool
            | Self::Int
            | Self::Int64
            | Self::Uint8
            | Self::Uint64
            | Self::Float64
            | Self::String => f.write_str(self.kind_name()),
        }
    }
}
