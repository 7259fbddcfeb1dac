//! The columns of `kubectl get`, and constructors for declaring them.

pub mod human_duration;

use stead_api::Object;
use stead_json::Value;

/// Computes a cell; the second argument is the current time.
pub type CellFn = fn(&Object, jiff::Timestamp) -> Value;

pub const NAME_COLUMN: Column = Column {
    name: "Name",
    r#type: "string",
    format: "name",
    description: "Name must be unique within a namespace.",
    priority: 0,
    cell: Cell::Name,
};

pub const AGE_COLUMN: Column = Column {
    name: "Age",
    r#type: "string",
    format: "",
    description: "Time since the object was made.",
    priority: 0,
    cell: Cell::Age,
};

pub const DEFAULT_COLUMNS: &[Column] = &[NAME_COLUMN, AGE_COLUMN];

/// A string column with the value at a dotted path.
pub const fn path(name: &'static str, path: &'static str, description: &'static str) -> Column {
    Column { name, r#type: "string", format: "", description, priority: 0, cell: Cell::Path(path) }
}

/// A computed string column.
pub const fn text(name: &'static str, cell: CellFn, description: &'static str) -> Column {
    Column { name, r#type: "string", format: "", description, priority: 0, cell: Cell::Of(cell) }
}

/// A computed integer column.
pub const fn integer(name: &'static str, cell: CellFn, description: &'static str) -> Column {
    Column { name, r#type: "integer", format: "", description, priority: 0, cell: Cell::Of(cell) }
}

/// Shows the column only with `-o wide`.
pub const fn wide(column: Column) -> Column {
    Column { priority: 1, ..column }
}

/// The creation time, for kinds that show it instead of an age.
pub const CREATED_AT_COLUMN: Column = Column {
    name: "Created At",
    r#type: "date",
    format: "",
    description: "When the object was made.",
    priority: 0,
    cell: Cell::Of(|object, _| {
        let text = object.meta.creation_timestamp.map(stead_api::time::rfc3339);
        text.unwrap_or_default().into()
    }),
};

/// A column of `kubectl get`.
#[derive(Clone, Copy)]
pub struct Column {
    pub name: &'static str,
    /// `string`, `integer`, `date`, …
    pub r#type: &'static str,
    /// `name` for the name column, else empty.
    pub format: &'static str,
    pub description: &'static str,
    /// Columns above zero are shown only with `-o wide`.
    pub priority: i32,
    pub cell: Cell,
}

#[derive(Clone, Copy)]
pub enum Cell {
    Name,
    /// The time since `metadata.creationTimestamp`.
    Age,
    /// The value at a dotted path; missing values print as `<none>`.
    Path(&'static str),
    /// The JSONPath of a printer column in a CustomResourceDefinition, without braces.
    JsonPath(&'static str),
    /// A computed value; the second argument is the current time.
    Of(fn(&Object, jiff::Timestamp) -> Value),
}
