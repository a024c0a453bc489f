//! Text in a shell command or on a terminal.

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

/// The text without what could control the terminal: control characters, except for line ends, and characters
/// that change the direction of text. Messages, their targets and proxies can bring these into the output.
#[must_use]
pub fn printable(text: &str) -> String {
    let shown = |char: char| match char {
        '\n' => Some('\n'),
        char if is_unprintable(char) => char.is_whitespace().then_some(' '),
        char => Some(char),
    };
    text.chars().filter_map(shown).collect()
}

/// Text from elsewhere on one line, without control characters.
#[must_use]
pub fn one_line(text: &str) -> String {
    // A problem has one indented line for each wrong field.
    printable(&text.replace("\n  ", "; ")).split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_has_nothing_to_obey() {
        assert_eq!(printable("a\u{1b}]0;title\u{7}\tb\u{9b}2Jc\u{202e}\r\nd"), "a]0;title b2Jc \nd");
    }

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
