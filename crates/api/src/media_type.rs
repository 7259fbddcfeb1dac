//! `MediaType`: how a client wants to see what it asked for, as its Accept header says (`apiserver::negotiate` reads
//! it).

/// The encoding of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    #[default]
    Json,
    Yaml,
    Protobuf,
}

impl Format {
    /// In the order in which the API server lists them.
    pub const ALL: [Format; 3] = [Format::Json, Format::Yaml, Format::Protobuf];

    pub fn media_type(self) -> &'static str {
        match self {
            Format::Json => "application/json",
            Format::Yaml => "application/yaml",
            Format::Protobuf => crate::protobuf::MEDIA_TYPE,
        }
    }
}

/// The representation of objects: `as=Table` or `as=PartialObjectMetadata` in the Accept header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Representation {
    #[default]
    Object,
    Table,
    /// PartialObjectMetadata or PartialObjectMetadataList.
    Metadata,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MediaType {
    pub format: Format,
    pub shape: Representation,
    /// Whether Table and PartialObjectMetadata are wanted as `meta.k8s.io/v1beta1`.
    pub is_beta: bool,
    /// Whether JSON is indented.
    pub pretty: bool,
}

impl MediaType {
    /// The API version of Table and PartialObjectMetadata.
    pub fn meta_version(self) -> &'static str {
        if self.is_beta { "meta.k8s.io/v1beta1" } else { "meta.k8s.io/v1" }
    }
}
