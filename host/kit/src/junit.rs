//! Results as JUnit XML, which most CI systems read.

use std::io;

use quick_xml::Writer;
use quick_xml::events::{BytesDecl, BytesText, Event};

use crate::finding::Test;

/// All results as one JUnit file.
#[must_use]
pub fn junit(sink: &str, tests: &[Test]) -> String {
    let mut xml = Writer::new_with_indent(Vec::new(), ' ', 2);
    // Writing to a vector cannot fail.
    let _ = write_suite(&mut xml, &sanitize(sink), tests);
    format!("{}\n", String::from_utf8_lossy(xml.get_ref()))
}

fn write_suite(xml: &mut Writer<Vec<u8>>, sink: &str, tests: &[Test]) -> io::Result<()> {
    let failures = tests.iter().filter(|test| test.finding.is_some()).count();
    let seconds: f64 = tests.iter().map(|test| test.took.as_secs_f64()).sum();
    xml.write_event(Event::Decl(BytesDecl::new("1.0", Some("UTF-8"), None)))?;
    xml.create_element("testsuite")
        .with_attribute(("name", sink))
        .with_attribute(("tests", &*tests.len().to_string()))
        .with_attribute(("failures", &*failures.to_string()))
        .with_attribute(("time", &*format!("{seconds:.3}")))
        .write_inner_content(|xml| {
            tests
                .iter()
                .try_for_each(|test| write_case(xml, sink, test))
        })
        .map(drop)
}

fn write_case(xml: &mut Writer<Vec<u8>>, sink: &str, test: &Test) -> io::Result<()> {
    let case = xml.create_element("testcase").with_attributes([
        ("classname", sink),
        ("name", &*sanitize(&test.id)),
        ("time", &*format!("{:.3}", test.took.as_secs_f64())),
    ]);
    if test.has_ended_early() || test.is_unverified() {
        let skipped =
            |xml: &mut Writer<Vec<u8>>| xml.create_element("skipped").write_empty().map(drop);
        return case.write_inner_content(skipped).map(drop);
    }
    let Some(finding) = &test.finding else {
        return case.write_empty().map(drop);
    };
    let message = sanitize(&format!("{}: {}", finding.rule.line, finding.what));
    let lines = [&finding.details[..], &finding.trace[..]].concat();
    case.write_inner_content(|xml| {
        xml.create_element("failure")
            .with_attributes([("type", finding.rule.id), ("message", &*message)])
            .write_text_content(BytesText::new(&(sanitize(&lines.join("\n")) + "\n")))
            .map(drop)
    })
    .map(drop)
}

/// Replaces the characters that XML cannot represent.
fn sanitize(text: &str) -> String {
    let is_invalid =
        |c: char| (c.is_control() && c != '\n') || matches!(c, '\u{fffe}' | '\u{ffff}');
    text.replace(is_invalid, "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::finding::Finding;
    use crate::rules::ORDER;

    #[test]
    fn results_are_xml_whatever_is_in_them() {
        let test = |id: &str, finding| Test {
            id: id.into(),
            about: String::new(),
            runs: 1,
            took: Duration::from_millis(1500),
            notes: Vec::new(),
            finding,
            was_stopped: false,
            delivery_check: crate::DeliveryCheck::default(),
        };
        let finding = Finding {
            id: "a@1".into(),
            rule: &ORDER,
            what: "<\u{1b}>".into(),
            details: vec!["x & \"y\"".into()],
            scenario: String::new(),
            trace: Vec::new(),
        };
        let xml = junit("s", &[test("a", Some(finding)), test("b", None)]);
        for part in [
            "tests=\"2\" failures=\"1\" time=\"3.000\"",
            "&lt;\u{fffd}&gt;",
            "x &amp; &quot;y&quot;",
            "name=\"b\" time=\"1.500\"/>",
        ] {
            assert!(xml.contains(part), "{part} is not in {xml}");
        }
    }
}
