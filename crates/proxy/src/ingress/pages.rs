//! The responses that the proxy makes itself.

use http::header::LOCATION;
use http::{HeaderValue, Response, StatusCode};

use super::bodies::Answer;

/// A response that ends a request before it reaches a pod.
pub type Early = Box<Response<Answer>>;

pub fn early(status: StatusCode) -> Early {
    Box::new(page(status))
}

pub fn empty(status: StatusCode) -> Response<Answer> {
    let mut response = Response::new(Answer::Whole(None));
    *response.status_mut() = status;
    response
}

/// An answer of the proxy itself.
pub fn page(status: StatusCode) -> Response<Answer> {
    if status == StatusCode::OK {
        return empty(status);
    }
    let mut response = Response::new(Answer::text(format!(
        "<html>\n<head><title>{status}</title></head>\n<body>\n<center><h1>{status}</h1></center>\n<hr><center>stead</center>\n\
         </body>\n</html>\n"
    )));
    *response.status_mut() = status;
    response.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static("text/html"));
    response
}

pub fn moved(code: u16, to: &str) -> Response<Answer> {
    let mut response = page(StatusCode::from_u16(code).unwrap_or(StatusCode::FOUND));
    match HeaderValue::from_bytes(to.as_bytes()) {
        Ok(to) => drop(response.headers_mut().insert(LOCATION, to)),
        Err(_) => return page(StatusCode::BAD_REQUEST),
    }
    response
}
