//! Answers to input that never became a request. They are written below HTTP, but as complete as any other.

use hub_core::error::{Code, code};

use crate::problem::{PROBLEM_JSON, Problem};

/// A complete HTTP/1.1 response with a problem, after which the connection ends.
pub(super) fn problem_response(problem: &Problem) -> Vec<u8> {
    let body = serde_json::to_vec(&problem.body(None, None)).unwrap_or_default();
    let status = problem.status();
    let head = format!(
        "HTTP/1.1 {} {}\r\ncontent-type: {PROBLEM_JSON}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
        status.as_u16(),
        status.canonical_reason().unwrap_or("Error"),
        body.len()
    );
    [head.into_bytes(), body].concat()
}

/// Replaces the plain responses that the HTTP library gives to headers it cannot read; `None` for all other
/// output. Our own responses can be recognized by the name of the node. With `first_line`, the header was
/// still in its first line, so what was too large is the target.
pub(super) fn replacement_for(output: &[u8], first_line: bool) -> Option<Vec<u8>> {
    const REPLACEMENTS: [(&[u8], Code, &str); 3] = [
        (b"HTTP/1.1 400 ", code::BAD_REQUEST, "the request's header is not well-formed HTTP/1.1"),
        (b"HTTP/1.1 414 ", code::LONG_TARGET, "the request's target is too long"),
        (b"HTTP/1.1 431 ", code::LARGE_HEADER, "the request's header is too large"),
    ];
    if !output.starts_with(b"HTTP/1.1 4") || output.windows(8).any(|window| window == b"hub-node") {
        return None;
    }
    let found = REPLACEMENTS.into_iter().find(|(start, ..)| output.starts_with(start))?;
    let [_, long_target, _] = REPLACEMENTS;
    let (_, code, detail) = if first_line && found.1 == code::LARGE_HEADER { long_target } else { found };
    Some(problem_response(&Problem::new(code, detail)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_foreign_refusals_are_replaced() {
        let bare = b"HTTP/1.1 431 Request Header Fields Too Large\r\ncontent-length: 0\r\n\r\n";
        let text = |first_line| String::from_utf8(replacement_for(bare, first_line).unwrap()).unwrap();
        assert!(text(false).starts_with("HTTP/1.1 431 Request Header") && text(false).contains("HUB-1012"));
        assert!(text(true).starts_with("HTTP/1.1 414 URI Too Long") && text(true).contains("HUB-1011"));
        assert_eq!(replacement_for(b"HTTP/1.1 400 Bad Request\r\nhub-node: 1\r\n\r\n", false), None);
        assert_eq!(replacement_for(b"HTTP/1.1 200 OK\r\n\r\n", false), None);
    }
}
