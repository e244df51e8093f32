//! Template values. They have Go's types, which determine how a value is printed, compared and passed to
//! functions.

mod map;
pub(crate) mod numbers;
pub(crate) mod records;
mod text;
pub(crate) mod types;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use jiff::ZonedDateTime;

pub(crate) use self::map::{Key, Map};
pub(crate) use self::text::{Text, characters, decode};
pub(crate) use self::types::{Kind, Schema, Type};
use self::types::{LIST, TEXTS};

/// A template value. Clones are cheap, and clones of a map share its entries, as in Go.
#[derive(Debug, Clone, Default)]
pub(crate) enum Value {
    /// No value: an untyped nil.
    #[default]
    Nothing,
    /// A nil `interface {}`, as an element of a list or map.
    Nil,
    Bool(bool),
    Int(i64),
    Int64(i64),
    Uint8(u8),
    Uint64(u64),
    Float(f64),
    Text(Text),
    /// A `json.Number`: a string that is encoded as a number.
    Number(Text),
    List(List),
    Map(Map),
    Struct(Arc<Record>),
    Pointer(Arc<Record>),
    NilPointer(&'static Schema),
    Channel(Arc<Channel>),
    Scratch(Map),
    Time(Arc<ZonedDateTime>),
    /// Nanoseconds.
    Duration(i64),
}

/// An immutable slice.
#[derive(Debug, Clone)]
pub(crate) struct List {
    of: Type,
    items: Option<Arc<Items>>,
}

#[derive(Debug)]
struct Items {
    values: Box<[Value]>,
    /// See [`Value::depth`].
    depth: usize,
}

/// A struct.
#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) schema: &'static Schema,
    pub(crate) fields: Vec<Value>,
}

/// The channel that `loop` returns. Each number can be received only once.
#[derive(Debug)]
pub(crate) struct Channel {
    next: AtomicI64,
    end: i64,
}

impl List {
    pub(crate) fn new(of: Type, items: impl IntoIterator<Item = Value>) -> Self {
        let values: Box<[Value]> = items.into_iter().collect();
        let depth = 1 + values.iter().map(Value::depth).max().unwrap_or_default();
        Self { of, items: Some(Arc::new(Items { values, depth })) }
    }

    pub(crate) fn nil(of: Type) -> Self {
        Self { of, items: None }
    }

    pub(crate) fn of(&self) -> Type {
        self.of
    }

    pub(crate) fn is_nil(&self) -> bool {
        self.items.is_none()
    }

    pub(crate) fn items(&self) -> &[Value] {
        self.items.as_ref().map_or(&[], |items| &items.values)
    }
}

impl Record {
    pub(crate) fn get(&self, field: &str) -> Option<&Value> {
        self.fields.get(self.schema.position(field)?)
    }

    /// Returns a string field, or an empty string if there is no such field.
    pub(crate) fn text(&self, field: &str) -> Text {
        match self.get(field) {
            Some(Value::Text(text)) => text.clone(),
            _ => Text::default(),
        }
    }
}

impl Schema {
    /// Builds a struct by calling `value` with the name of each field.
    pub(crate) fn fill(&'static self, mut value: impl FnMut(&'static str) -> Value) -> Arc<Record> {
        let fields = self.fields.iter().map(|field| value(field.name)).collect();
        Arc::new(Record { schema: self, fields })
    }
}

impl Channel {
    pub(crate) fn new(start: i64, end: i64) -> Self {
        Self { next: AtomicI64::new(start), end }
    }

    pub(crate) fn take(&self) -> Option<i64> {
        let next = self.next.load(Ordering::Relaxed);
        if next >= self.end {
            return None;
        }
        self.next.store(next + 1, Ordering::Relaxed);
        Some(next)
    }
}

impl Value {
    pub(crate) fn texts<T: Into<Text>>(items: impl IntoIterator<Item = T>) -> Self {
        Self::List(List::new(TEXTS, items.into_iter().map(Self::from)))
    }

    pub(crate) fn list(items: impl IntoIterator<Item = Self>) -> Self {
        Self::List(List::new(LIST, items))
    }

    /// The value's type; `None` for [`Value::Nothing`].
    pub(crate) fn of(&self) -> Option<Type> {
        Some(match self {
            Self::Nothing => return None,
            Self::Nil => Type::Any,
            Self::Bool(_) => Type::Bool,
            Self::Int(_) => Type::Int,
            Self::Int64(_) => Type::Int64,
            Self::Uint8(_) => Type::Uint8,
            Self::Uint64(_) => Type::Uint64,
            Self::Float(_) => Type::Float64,
            Self::Text(_) => Type::String,
            Self::Number(_) => Type::Number,
            Self::List(list) => list.of,
            Self::Map(map) => map.of(),
            Self::Struct(record) => Type::Struct(record.schema),
            Self::Pointer(record) => Type::Pointer(record.schema),
            Self::NilPointer(schema) => Type::Pointer(schema),
            Self::Channel(_) => Type::Channel,
            Self::Scratch(_) => Type::Scratch,
            Self::Time(_) => Type::Time,
            Self::Duration(_) => Type::Duration,
        })
    }

    /// The type's name as `%T` prints it, for error messages.
    pub(crate) fn type_name(&self) -> String {
        match self {
            Self::Nothing | Self::Nil => "<nil>".to_owned(),
            other => other.of().map_or_default(|of| of.to_string()),
        }
    }

    pub(crate) fn kind(&self) -> Option<Kind> {
        self.of().map(Type::kind)
    }

    /// The zero value of a type.
    pub(crate) fn zero(of: Type) -> Self {
        match of {
            Type::Any | Type::Reflect => Self::Nil,
            Type::Bool => Self::Bool(false),
            Type::Int => Self::Int(0),
            Type::Int64 => Self::Int64(0),
            Type::Uint8 => Self::Uint8(0),
            Type::Uint64 => Self::Uint64(0),
            Type::Float64 => Self::Float(0.0),
            Type::String => Self::Text(Text::default()),
            Type::Number => Self::Number(Text::default()),
            Type::Time => Self::Time(Arc::new(numbers::zero_time())),
            Type::Duration => Self::Duration(0),
            Type::List(_) | Type::Tags | Type::Checks => Self::List(List::nil(of)),
            Type::Map(..) => Self::Map(Map::nil(of)),
            Type::Struct(schema) => {
                let fields = schema.fields.iter().map(|field| Self::zero(field.of)).collect();
                Self::Struct(Arc::new(Record { schema, fields }))
            }
            Type::Pointer(schema) => Self::NilPointer(schema),
            Type::Channel | Type::Scratch => Self::Nothing,
        }
    }

    /// The nesting depth of lists and maps. It is tracked so that it can be limited, because values are
    /// dropped and compared recursively.
    pub(crate) fn depth(&self) -> usize {
        match self {
            Self::List(list) => list.items.as_ref().map_or(0, |items| items.depth),
            Self::Map(map) | Self::Scratch(map) => map.depth(),
            _ => 0,
        }
    }

    /// Unwraps an `interface {}`: `Nil` becomes `Nothing`.
    pub(crate) fn unwrapped(self) -> Self {
        if matches!(self, Self::Nil) { Self::Nothing } else { self }
    }

    /// Wraps a value in an `interface {}`, for use in a list or map: `Nothing` becomes `Nil`.
    pub(crate) fn wrapped(self) -> Self {
        if matches!(self, Self::Nothing) { Self::Nil } else { self }
    }

    /// Whether it is a nil of any type.
    pub(crate) fn is_nil(&self) -> bool {
        match self {
            Self::Nothing | Self::Nil | Self::NilPointer(_) => true,
            Self::List(list) => list.is_nil(),
            Self::Map(map) => map.is_nil(),
            _ => false,
        }
    }

    /// Whether `if` treats the value as true, which it does unless the value is zero or empty.
    pub(crate) fn is_true(&self) -> bool {
        match self {
            Self::Nothing | Self::Nil | Self::NilPointer(_) => false,
            Self::Bool(value) => *value,
            Self::Int(number) | Self::Int64(number) | Self::Duration(number) => *number != 0,
            Self::Uint8(number) => *number != 0,
            Self::Uint64(number) => *number != 0,
            Self::Float(number) => *number != 0.0,
            Self::Text(text) | Self::Number(text) => !text.is_empty(),
            Self::List(list) => !list.items().is_empty(),
            Self::Map(map) => map.len() > 0,
            Self::Struct(_) | Self::Pointer(_) | Self::Channel(_) | Self::Scratch(_) | Self::Time(_) => true,
        }
    }

    /// A signed integer of any width.
    pub(crate) fn as_int(&self) -> Option<i64> {
        match self {
            Self::Int(number) | Self::Int64(number) | Self::Duration(number) => Some(*number),
            _ => None,
        }
    }

    /// An unsigned integer of any width.
    pub(crate) fn as_uint(&self) -> Option<u64> {
        match self {
            Self::Uint8(number) => Some(u64::from(*number)),
            Self::Uint64(number) => Some(*number),
            _ => None,
        }
    }

    /// The length, as returned by the `len` function.
    pub(crate) fn len(&self) -> Option<usize> {
        match self {
            Self::Text(text) | Self::Number(text) => Some(text.len()),
            Self::List(list) => Some(list.items().len()),
            Self::Map(map) => Some(map.len()),
            Self::Channel(_) => Some(0),
            _ => None,
        }
    }
}

impl<T: Into<Text>> From<T> for Value {
    fn from(text: T) -> Self {
        Self::Text(text.into())
    }
}

/// `reflect.DeepEqual`: equal in type and contents.
impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Nothing | Self::Nil, Self::Nothing | Self::Nil) => true,
            (Self::Bool(one), Self::Bool(two)) => one == two,
            (Self::Int(one), Self::Int(two))
            | (Self::Int64(one), Self::Int64(two))
            | (Self::Duration(one), Self::Duration(two)) => one == two,
            (Self::Uint8(one), Self::Uint8(two)) => one == two,
            (Self::Uint64(one), Self::Uint64(two)) => one == two,
            (Self::Float(one), Self::Float(two)) => one == two,
            (Self::Text(one), Self::Text(two)) | (Self::Number(one), Self::Number(two)) => one == two,
            (Self::List(one), Self::List(two)) => {
                one.of == two.of && one.is_nil() == two.is_nil() && one.items() == two.items()
            }
            (Self::Map(one), Self::Map(two)) | (Self::Scratch(one), Self::Scratch(two)) => one == two,
            (Self::Struct(one), Self::Struct(two)) | (Self::Pointer(one), Self::Pointer(two)) => {
                Arc::ptr_eq(one, two) || (one.schema == two.schema && one.fields == two.fields)
            }
            (Self::NilPointer(one), Self::NilPointer(two)) => one == two,
            (Self::Channel(one), Self::Channel(two)) => Arc::ptr_eq(one, two),
            (Self::Time(one), Self::Time(two)) => one == two,
            _ => false,
        }
    }
}
