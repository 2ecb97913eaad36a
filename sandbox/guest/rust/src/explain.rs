//! Adds notes to the device's error messages. The device cannot do so, because transcripts record them.

use crate::notes::{FIELD_NOTES, HINTS};

/// Appends notes that name kernels, element types and the builders' fields, and say what to do.
pub fn explain(message: String) -> String {
    let mut notes = Vec::new();
    for (_, fields) in FIELD_NOTES.iter().filter(|(kernel, _)| message.contains(kernel)) {
        notes.extend(fields.split(',').filter(|note| note.split_once(' ').is_some_and(|(slot, _)| mentions(&message, slot))));
    }
    notes.extend(HINTS.iter().filter(|(phrase, _)| mentions(&message, phrase)).map(|&(_, note)| note));
    if notes.is_empty() {
        return message;
    }
    format!("{} ({})", message, notes.join("; "))
}

/// Reports whether the message contains the phrase as whole words.
fn mentions(message: &str, phrase: &str) -> bool {
    let in_word = |c: char| c.is_ascii_alphanumeric();
    message.match_indices(phrase).any(|(i, _)| !message[..i].ends_with(in_word) && !message[i + phrase.len()..].starts_with(in_word))
}
