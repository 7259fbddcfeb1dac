//! Texts with nginx's variables. A text is split once, so what a client sends is never searched for variables.

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Template {
    text: String,
    pub pieces: Vec<Piece>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    Text(String),
    /// `$1`: a group of the expression that has matched last.
    Group(usize),
    Builtin(Variable),
    Header(String),
    ResponseHeader(String),
    Cookie(String),
    Argument(String),
    /// A variable that a snippet may set. Otherwise it stays as written.
    Own(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variable {
    Arguments,
    QuestionMark,
    Path,
    RequestUri,
    EscapedRequestUri,
    RequestLine,
    Method,
    HttpVersion,
    Host,
    Authority,
    ForwardedHost,
    ServerName,
    Scheme,
    ForwardedScheme,
    Https,
    Port,
    ForwardedPort,
    ClientAddress,
    ClientPort,
    SocketAddress,
    ProxiedAddress,
    AddressChain,
    User,
    RequestId,
    RandomId,
    ConnectionUpgrade,
    Namespace,
    IngressName,
    ServiceName,
    ServicePort,
    RulePath,
    UpstreamName,
    CanaryName,
    Status,
    BodyBytesSent,
    BytesSent,
    BytesReceived,
    Duration,
    UpstreamAddress,
    UpstreamStatus,
    UpstreamLength,
    UpstreamDuration,
    UpstreamHeadDuration,
    LocalTime,
    IsoTime,
    UnixTime,
    TlsVersion,
    Transport,
}

impl Piece {
    pub(super) fn of_variable(name: &str) -> Piece {
        let header = |name: &str| name.replace('_', "-").to_ascii_lowercase();
        Piece::Builtin(match &*name.to_ascii_lowercase() {
            "args" | "query_string" => Variable::Arguments,
            "is_args" => Variable::QuestionMark,
            "uri" | "document_uri" => Variable::Path,
            "request_uri" => Variable::RequestUri,
            "escaped_request_uri" => Variable::EscapedRequestUri,
            "request" => Variable::RequestLine,
            "request_method" => Variable::Method,
            "server_protocol" => Variable::HttpVersion,
            "host" => Variable::Host,
            "http_host" => Variable::Authority,
            "best_http_host" => Variable::ForwardedHost,
            "server_name" => Variable::ServerName,
            "scheme" => Variable::Scheme,
            "pass_access_scheme" => Variable::ForwardedScheme,
            "https" => Variable::Https,
            "server_port" => Variable::Port,
            "pass_port" | "pass_server_port" => Variable::ForwardedPort,
            "remote_addr" | "binary_remote_addr" | "the_real_ip" => Variable::ClientAddress,
            "remote_port" => Variable::ClientPort,
            "realip_remote_addr" => Variable::SocketAddress,
            "proxy_protocol_addr" => Variable::ProxiedAddress,
            "proxy_add_x_forwarded_for" | "full_x_forwarded_for" => Variable::AddressChain,
            "remote_user" => Variable::User,
            "req_id" => Variable::RequestId,
            "request_id" => Variable::RandomId,
            "connection_upgrade" => Variable::ConnectionUpgrade,
            "namespace" => Variable::Namespace,
            "ingress_name" => Variable::IngressName,
            "service_name" => Variable::ServiceName,
            "service_port" => Variable::ServicePort,
            "location_path" => Variable::RulePath,
            "proxy_upstream_name" | "proxy_host" => Variable::UpstreamName,
            "proxy_alternative_upstream_name" => Variable::CanaryName,
            "status" => Variable::Status,
            "body_bytes_sent" => Variable::BodyBytesSent,
            "bytes_sent" => Variable::BytesSent,
            "request_length" | "bytes_received" => Variable::BytesReceived,
            "request_time" | "session_time" => Variable::Duration,
            "upstream_addr" => Variable::UpstreamAddress,
            "upstream_status" => Variable::UpstreamStatus,
            "upstream_response_length" => Variable::UpstreamLength,
            "upstream_response_time" => Variable::UpstreamDuration,
            "upstream_header_time" => Variable::UpstreamHeadDuration,
            "time_local" => Variable::LocalTime,
            "time_iso8601" => Variable::IsoTime,
            "msec" => Variable::UnixTime,
            "ssl_protocol" => Variable::TlsVersion,
            "protocol" => Variable::Transport,

            "literal_dollar" => return Piece::Text("$".into()),
            "content_type" | "content_length" => return Piece::Header(header(name)),
            _ => {
                return match name.split_once('_') {
                    Some(("http", rest)) => Piece::Header(header(rest)),
                    Some(("upstream" | "sent", rest)) if rest.starts_with("http_") => {
                        Piece::ResponseHeader(header(&rest["http_".len()..]))
                    }
                    Some(("cookie", rest)) => Piece::Cookie(rest.into()),
                    Some(("arg", rest)) => Piece::Argument(rest.into()),
                    _ => name.parse().map_or_else(|_| Piece::Own(name.into()), Piece::Group),
                };
            }
        })
    }
}

impl From<&str> for Template {
    fn from(text: &str) -> Template {
        let mut parts = text.split('$');
        let mut pieces = vec![Piece::Text(parts.next().unwrap_or_default().into())];
        for part in parts {
            let length = match part.starts_with(|first: char| first.is_ascii_digit()) {
                true => 1,
                false => part.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count(),
            };
            let (name, rest) =
                part.strip_prefix('{').and_then(|inner| inner.split_once('}')).unwrap_or(part.split_at(length));
            pieces.extend([
                Piece::of_variable(if name.is_empty() { "literal_dollar" } else { name }),
                Piece::Text(rest.into()),
            ]);
        }
        pieces.retain(|piece| !matches!(piece, Piece::Text(text) if text.is_empty()));
        Template { text: text.into(), pieces }
    }
}

impl std::ops::Deref for Template {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl Template {
    pub fn own_variables(&self) -> impl Iterator<Item = &str> {
        self.pieces.iter().filter_map(|piece| if let Piece::Own(name) = piece { Some(&**name) } else { None })
    }

    pub fn reads_response(&self) -> bool {
        self.pieces.iter().any(|piece| matches!(piece, Piece::ResponseHeader(_)))
    }
}
