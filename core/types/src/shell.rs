//! Text in a shell command.

/// Whether a character would control a terminal, or change the direction of the text around it.
#[must_use]
pub fn is_unprintable(char: char) -> bool {
    char.is_control()
        || matches!(char, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The text as one printable word, quoted if necessary.
#[must_use]
pub fn quote(text: &str) -> String {
    if !text.is_empty() && text.chars().all(|char| char.is_ascii_alphanumeric() || "-_./:,@%+".contains(char))
    {
        text.to_owned()
    } else if text.chars().any(is_unprintable) {
        format!("$'{}'", text.as_bytes().escape_ascii())
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_a_quoted_word_back_unchanged() {
        for text in ["", "a-b", "a b", "it's", "$(echo x);`y` \"*\" \\ ~ !", "ä😀", "a\u{202e}b'\n\\\u{1b}1"]
        {
            let word = quote(text);
            let output = std::process::Command::new("bash")
                .args(["-c", &format!("printf '[%s]' {word}")])
                .output()
                .unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("[{text}]"));
            assert!(!word.chars().any(is_unprintable), "{word}");
        }
    }
}
