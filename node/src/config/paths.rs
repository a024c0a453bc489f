//! Paths written by people: finds the intended file or folder.

use std::path::Path;

use hub_core::parse;

/// The intended path, and a warning if there is one. A path that exists exactly as written is always used as
/// is: a node must find its folder again.
///
/// # Errors
/// What to write instead.
pub fn resolve(text: &str, home: Option<&str>) -> Result<(String, Option<String>), String> {
    let path = parse::path(text, home)?;
    if path == text || text.is_empty() || !Path::new(text).exists() {
        return Ok((path, None));
    }
    let warning = format!("names {text:?}, which exists: to use {path:?}, rename it or remove it");
    Ok((text.to_owned(), Some(warning)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_was_made_by_mistake_is_found_again() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("data").to_string_lossy().into_owned();
        let blank = format!("{path} ");
        assert_eq!(resolve(&blank, None).unwrap(), (path.clone(), None));
        std::fs::create_dir(&blank).unwrap();
        let (found, warning) = resolve(&blank, None).unwrap();
        assert_eq!(found, blank);
        assert!(warning.unwrap().contains("rename it"));
        assert_eq!(resolve(&path, None).unwrap(), (path, None));
    }
}
