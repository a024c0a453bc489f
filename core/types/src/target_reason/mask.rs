//! Masks the numbers and ids in a reason, and keeps the codes, statuses and places that tell causes apart.
//!
//! In doubt, a word is kept: two groups for one cause cost a click, but one group for two causes gets the
//! wrong messages discarded.

use super::PLACEHOLDER;

/// These join the parts of one word, as in `A-17`, `12.50` and `08:55:00`.
const JOINERS: [char; 6] = ['-', '_', '.', ':', '+', '@'];

/// A short word after one of these is a code, or the line of a file.
const CODE_LABELS: &str = "code err errno error errorcode http line sqlstate status statuscode";

/// A word after one of these, or after its plural, is an id even if it looks like a code.
const ID_LABELS: &str = "account booking cart character customer document id invoice item job key member no \
    number order parcel payment product record reference row shipment sku subscription task tenant ticket \
    transaction user";

const HTTP_ERRORS: &str = "400 401 402 403 404 405 406 407 408 409 410 411 412 413 414 415 422 423 424 425 \
    426 428 429 431 451 499 500 501 502 503 504 505 507 520 521 522 523 524 529";

const MAX_CODE_DIGITS: usize = 6;

/// The text with [`PLACEHOLDER`] for each number, id, time and email address.
pub(super) fn mask(text: &str) -> String {
    let is_separator = |character: char| !character.is_alphanumeric() && !JOINERS.contains(&character);

    let mut masked = String::with_capacity(text.len());
    for part in text.split_inclusive(is_separator) {
        let word = without_label(part.trim_end_matches(is_separator).trim_matches(['.', ':']));
        let (before, after) = part.rsplit_once(word).unwrap_or((part, ""));

        masked.push_str(before);
        let is_value = word.contains('@') || (has_digit(word) && !tells_cause(word, &masked));
        masked.push_str(if is_value { PLACEHOLDER } else { word });
        masked.push_str(after);
    }
    masked
}

/// The `503` of `status:503`.
fn without_label(word: &str) -> &str {
    match word.split_once(':') {
        Some((label, rest)) if label.chars().all(|letter| letter.is_alphabetic() || letter == '_') => rest,
        _ => word,
    }
}

/// Whether a word with a digit is a place, the name of an exception, a code or a status.
fn tells_cause(word: &str, text_before: &str) -> bool {
    if is_place(word) || word.ends_with("Error") || word.ends_with("Exception") {
        return true;
    }
    if word.contains(['.', ':'])
        || word.matches(|digit: char| digit.is_ascii_digit()).count() > MAX_CODE_DIGITS
    {
        return false;
    }

    // A placeholder or a comma ends the reach of a label.
    let lead = text_before.trim_end_matches([' ', ':', '=', '"', '\'', '(', '[', '#', '/']);
    let label = lead.rsplit(|character: char| !character.is_alphanumeric()).next().unwrap_or_default();
    let is_id = is_one_of(ID_LABELS, label.strip_suffix('s').unwrap_or(label))
        || label.ends_with("Id")
        || text_before.ends_with(['#', '/']);

    let letters = word.trim_end_matches(|digit: char| digit.is_ascii_digit());
    let digits = word.len() - letters.len();
    let prefix = letters.trim_end_matches(['-', '_']);
    let is_upper_case = |letter: char| letter.is_ascii_uppercase() || letter == '_';
    let looks_like_code = digits >= 3 && !prefix.is_empty() && prefix.chars().all(is_upper_case);

    is_one_of(CODE_LABELS, label)
        || is_one_of(CODE_LABELS, prefix)
        || letters == "E"
        || (!is_id && (looks_like_code || is_one_of(HTTP_ERRORS, word)))
}

/// A file with its line, as in `shop.py:12` and `shop.ts:12:5`, or a host with its port.
fn is_place(word: &str) -> bool {
    let Some((name, position)) = word.split_once(':') else { return false };
    let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);

    extension.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && position.chars().all(|character| character.is_ascii_digit() || character == ':')
}

fn has_digit(word: &str) -> bool {
    word.contains(|character: char| character.is_ascii_digit())
}

fn is_one_of(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_ids_are_masked() {
        for (reason, expected) in [
            ("address of order 17 has no postcode", "address of order <*> has no postcode"),
            ("no order 019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10.", "no order <*>."),
            ("order A-17: -12.50 € is below 0", "order <*>: <*> € is below <*>"),
            ("GET /orders/503/items failed at 2026-11-23T08:55:00Z", "GET /orders/<*>/items failed at <*>"),
            (r#"{"user":"ada@example.com","order_id":404}"#, r#"{"user":"<*>","order_id":<*>}"#),
            ("no such order: ORD-1001, userId=500, #403", "no such order: <*>, userId=<*>, #<*>"),
            ("error 7d1e7a3b8f522b1f6f0c at 10.0.0.7:5432", "error <*> at <*>"),
            ("KeyError: 17 in order:17", "KeyError: <*> in order:<*>"),
            ("name: Field required", "name: Field required"),
        ] {
            assert_eq!(mask(reason), expected);
            assert_eq!(mask(expected), expected, "a pattern is its own pattern");
        }
    }

    #[test]
    fn an_id_is_masked_even_if_it_equals_a_status() {
        assert!((0..1_000).all(|id| mask(&format!("order {id} is unknown")) == "order <*> is unknown"));
    }

    #[test]
    fn codes_statuses_and_places_are_kept() {
        for (reason, expected) in [
            ("E1001: order 17 failed", "E1001: order <*> failed"),
            ("payment E2002", "payment E2002"),
            ("ORA-00942 for order ORD-1001", "ORA-00942 for order <*>"),
            ("declined (ERR_42), http_418", "declined (ERR_42), http_418"),
            (r#"{"code":7,"statusCode":302,"took":7}"#, r#"{"code":7,"statusCode":302,"took":<*>}"#),
            ("[Errno 111] SQLSTATE 42P01 status:17", "[Errno 111] SQLSTATE 42P01 status:17"),
            ("upstream 503 after 30 ms", "upstream 503 after <*> ms"),
            ("403 Client Error for order 17", "403 Client Error for order <*>"),
            ("HTTP/1.1 502 Bad Gateway", "HTTP/<*> 502 Bad Gateway"),
            ("KeyError at shop.py:12 on worker-1", "KeyError at shop.py:12 on <*>"),
            ("S3Error at v2_shop.ts:12:5", "S3Error at v2_shop.ts:12:5"),
            (r#"File "shop.py", line 12"#, r#"File "shop.py", line 12"#),
        ] {
            assert_eq!(mask(reason), expected);
            assert_eq!(mask(expected), expected, "a pattern is its own pattern");
        }
    }
}
