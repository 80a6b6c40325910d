//! Filters that edit text.

use unicode_properties::{GeneralCategory, GeneralCategoryGroup, UnicodeGeneralCategory};

use super::Filter::{self, General, Text};
use super::{Arguments, Context};
use crate::liquid::{Result, Value, is_space};

pub(super) fn find(name: &str) -> Option<Filter> {
    Some(match name {
        "append" => General(|input, args, _| Ok((input.text().into_owned() + &only(args)?).into())),
        "prepend" => General(|input, args, _| Ok((only(args)? + &input.text()).into())),
        "upcase" => Text(|text, _| text.to_uppercase()),
        "downcase" => Text(|text, _| text.to_lowercase()),
        "capitalize" => Text(|text, _| {
            let (first, rest) = text.split_at(text.chars().next().map_or(0, char::len_utf8));
            first.to_uppercase() + &rest.to_lowercase()
        }),
        "strip" => Text(|text, args| text.trim_matches(stripped(args)).into()),
        "lstrip" => Text(|text, args| text.trim_start_matches(stripped(args)).into()),
        "rstrip" => Text(|text, args| text.trim_end_matches(stripped(args)).into()),
        "strip_newlines" => Text(|text, _| text.replace("\r\n", "").replace('\n', "")),
        "normalize_whitespace" => Text(|text, _| collapse(text, is_space, ' ')),
        "squish" => Text(|text, _| collapse(text.trim_matches(is_space), is_space, ' ')),
        "remove" => Text(|text, args| text.replace(&*args.text(0), "")),
        "remove_first" => Text(|text, args| text.replacen(&*args.text(0), "", 1)),
        "remove_last" => Text(|text, args| replace_last(text, &args.text(0), "")),
        "replace" => General(replace),
        "replace_first" => Text(|text, args| text.replacen(&*args.text(0), &args.text(1), 1)),
        "replace_last" => Text(|text, args| replace_last(text, &args.text(0), &args.text(1))),
        "split" => General(split),
        "truncate" => General(|input, args, _| Ok(truncate(input, args))),
        "truncatewords" => Text(truncate_words),
        "number_of_words" => General(|input, args, _| {
            let by_character = matches!(&*args.text(0), "cjk" | "auto");
            let is_word = |c| by_character && is_cjk(c);
            let text = input.text();
            let words = text
                .split(|c| is_space(c) || is_word(c))
                .filter(|word| !word.is_empty());
            Ok((words.count() + text.matches(is_word).count()).into())
        }),
        "slugify" => Text(slugify),
        _ => return None,
    })
}

fn only(args: Arguments) -> Result<String> {
    match args.0 {
        [value] => Ok(value.text().into()),
        _ => Err("append and prepend take one argument".into()),
    }
}

fn stripped(args: Arguments) -> impl Fn(char) -> bool {
    let set = args.get(0).is_set().then(|| args.text(0));
    move |c| set.as_ref().map_or(is_space(c), |set| set.contains(c))
}

/// Replaces each run of matching characters.
fn collapse(text: &str, matches: impl Fn(char) -> bool, replacement: char) -> String {
    let mut result = String::new();
    let mut in_run = false;
    for character in text.chars() {
        let is_match = matches(character);
        if !(is_match && in_run) {
            result.push(if is_match { replacement } else { character });
        }
        in_run = is_match;
    }
    result
}

fn pieces<'a>(text: &'a str, separator: &str) -> Vec<&'a str> {
    text.split(separator)
        .filter(|piece| !(separator.is_empty() && piece.is_empty()))
        .collect()
}

fn replace(input: &Value, args: Arguments, context: &mut Context) -> Result<Value> {
    let text = input.text();
    let replacement = args.text(1);
    let pieces = pieces(&text, &args.text(0));
    context.check_space(pieces.len().saturating_mul(replacement.len()))?;
    Ok(pieces.join(&replacement).into())
}

fn replace_last(text: &str, pattern: &str, replacement: &str) -> String {
    text.rsplit_once(pattern)
        .map_or(text.into(), |(before, after)| {
            [before, replacement, after].concat()
        })
}

fn split(input: &Value, args: Arguments, context: &mut Context) -> Result<Value> {
    let text = input.text();
    let mut pieces = match &*args.text(0) {
        " " => text
            .split(|c| matches!(c, ' ' | '\t'..='\r'))
            .filter(|piece| !piece.is_empty())
            .collect(),
        separator => pieces(&text, separator),
    };
    while pieces.pop_if(|piece| piece.is_empty()).is_some() {}
    context.check_space(pieces.len().saturating_mul(size_of::<Value>()))?;
    Ok(pieces.into_iter().map(Value::from).collect())
}

fn truncate(input: &Value, args: Arguments) -> Value {
    let text = input.text();
    let ellipsis = args.text_or(1, "...");
    let length = args.number_or(0, 50.0).ceil() as usize;
    if text.chars().count() <= length {
        return input.clone();
    }
    let kept = text
        .chars()
        .take(length.saturating_sub(ellipsis.chars().count()));
    (kept.collect::<String>() + &ellipsis).into()
}

fn truncate_words(text: &str, args: Arguments) -> String {
    let limit = (args.number_or(0, 15.0) as usize).max(1);
    let mut words = text.split(is_space);
    let kept: Vec<_> = words
        .by_ref()
        .filter(|word| !word.is_empty())
        .take(limit)
        .collect();
    match words.next() {
        Some(_) => kept.join(" ") + &args.text_or(1, "..."),
        None => text.into(),
    }
}

fn is_cjk(character: char) -> bool {
    matches!(u32::from(character), 0x3040..=0x30ff | 0x3400..=0x4dbf | 0x4e00..=0x9fff | 0xac00..=0xd7af | 0xf900..=0xfaff)
}

fn slugify(text: &str, args: Arguments) -> String {
    let is_separator = |c: char| {
        !matches!(
            c.general_category_group(),
            GeneralCategoryGroup::Letter | GeneralCategoryGroup::Mark
        ) && c.general_category() != GeneralCategory::DecimalNumber
    };
    let hyphenate = |text: &str, matches: &dyn Fn(char) -> bool| {
        let slug = collapse(text, matches, '-');
        let slug = slug.strip_prefix('-').unwrap_or(&slug);
        slug.strip_suffix('-').unwrap_or(slug).to_owned()
    };
    let slug = match &*args.text_or(0, "default") {
        "default" => hyphenate(text, &is_separator),
        "latin" => hyphenate(
            &text.split("").map(without_accent).collect::<String>(),
            &is_separator,
        ),
        "pretty" => hyphenate(text, &|c| is_separator(c) && !"._~!$&'()+,;=@".contains(c)),
        "ascii" => hyphenate(text, &|c| !c.is_ascii_alphanumeric()),
        "raw" => hyphenate(text, &is_space),
        _ => text.into(),
    };
    if args.get(1).is_set() {
        slug
    } else {
        slug.to_lowercase()
    }
}

fn without_accent(letter: &str) -> &str {
    match letter.chars().next().unwrap_or_default() {
        'à'..='å' => "a",
        'æ' => "ae",
        'ç' => "c",
        'è'..='ë' => "e",
        'ì'..='ï' => "i",
        'ð' => "d",
        'ñ' => "n",
        'ò'..='ö' | 'ø' => "o",
        'ù'..='ü' => "u",
        'ý' | 'ÿ' => "y",
        'ß' => "ss",
        'œ' => "oe",
        'þ' => "th",
        'ẞ' => "SS",
        'Œ' => "OE",
        'Þ' => "TH",
        _ => letter,
    }
}
