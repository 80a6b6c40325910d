//! One spelling for a geometry in WKT, EWKT, GeoJSON or hexadecimal WKB: its type and its positions.
//!
//! It leaves out what a column may add when it stores the value: the SRID, `MULTI`, and a Z of 0.

use serde_json::Value;

/// Deeper collections are compared as they are written.
const MAX_DEPTH: usize = 128;

/// The types by their code in WKB, from 1, without `MULTI`.
const TYPES: [&str; 17] = [
    "point",
    "linestring",
    "polygon",
    "point",
    "linestring",
    "polygon",
    "geometrycollection",
    "circularstring",
    "compoundcurve",
    "curvepolygon",
    "curve",
    "surface",
    "curve",
    "surface",
    "polyhedralsurface",
    "tin",
    "triangle",
];

type Positions = Vec<Vec<f64>>;

/// Returns `None` if the text is not a geometry. With `on_sphere`, longitudes and latitudes wrap around.
pub(super) fn normalize(text: &str, on_sphere: bool) -> Option<String> {
    let text = text.trim().to_ascii_lowercase();
    let text = match text.strip_prefix("srid") {
        Some(rest) => rest.split_once(';')?.1.trim_start(),
        None => &text,
    };
    let mut positions = Positions::new();
    let name = match text.as_bytes().first()? {
        b'{' => {
            let object: Value = serde_json::from_str(text).ok()?;
            geojson(&object, &mut positions)?;
            object["type"].as_str()?.to_owned()
        }
        b'0' => {
            let byte = |at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
            let bytes: Vec<u8> = (0..text.len())
                .step_by(2)
                .map(byte)
                .collect::<Option<_>>()?;
            wkb(&mut &bytes[..], &mut positions, MAX_DEPTH)?.to_owned()
        }
        _ => wkt(text, &mut positions),
    };
    // The name in WKT can have a suffix, as in `POINTZM`.
    let name = name.strip_prefix("multi").unwrap_or(&name);
    let name = TYPES
        .into_iter()
        .filter(|it| name.starts_with(it))
        .max_by_key(|it| it.len())?;
    // An empty point has NaN in WKB.
    positions.retain(|position| !position.iter().all(|it| it.is_nan()));
    let positions: Vec<_> = positions
        .into_iter()
        .map(|it| position(it, on_sphere))
        .collect();
    Some(format!(
        "{}({})",
        name.to_ascii_uppercase(),
        positions.join(",")
    ))
}

fn position(mut ordinates: Vec<f64>, on_sphere: bool) -> String {
    while ordinates.len() > 2 && ordinates.last() == Some(&0.0) {
        ordinates.pop();
    }
    if on_sphere && let [longitude, latitude, ..] = &mut ordinates[..] {
        // The server's arithmetic for this rounds differently.
        let round = |degrees: f64| (degrees * 1e9).round() / 1e9;
        let from_south_pole = (*latitude + 90.0).rem_euclid(360.0);
        *latitude = round(from_south_pole.min(360.0 - from_south_pole) - 90.0);
        *longitude = round((round(*longitude) + 180.0).rem_euclid(360.0) - 180.0);
    }
    let ordinates: Vec<_> = ordinates.iter().map(|it| (it + 0.0).to_string()).collect();
    ordinates.join(" ")
}

fn wkt(text: &str, positions: &mut Positions) -> String {
    let numbers = |part: &str| {
        part.split_whitespace()
            .map(|it| it.parse().ok())
            .collect::<Option<_>>()
    };
    positions.extend(text.split(['(', ')', ',']).filter_map(numbers));
    text.chars().take_while(char::is_ascii_alphabetic).collect()
}

/// The JSON parser has limited the depth.
fn geojson(value: &Value, positions: &mut Positions) -> Option<()> {
    let number = |it: &Value| it.as_f64().or_else(|| it.as_str()?.parse().ok());
    match value {
        Value::Object(object) => {
            geojson(
                object.get("coordinates").or(object.get("geometries"))?,
                positions,
            )?;
        }
        Value::Array(items) if items.first().and_then(number).is_some() => {
            // GeoJSON gives a fourth number no meaning.
            positions.push(items.iter().take(3).map(number).collect::<Option<_>>()?);
        }
        items => items
            .as_array()?
            .iter()
            .try_for_each(|item| geojson(item, positions))?,
    }
    Some(())
}

/// Reads one geometry in the ISO or the extended format, and returns its type.
fn wkb(bytes: &mut &[u8], positions: &mut Positions, depth: usize) -> Option<&'static str> {
    const HAS_Z: u32 = 1 << 31;
    const HAS_M: u32 = 1 << 30;
    const HAS_SRID: u32 = 1 << 29;
    let is_little_endian = *bytes.split_off_first()? == 1;
    let integer = |bytes: &mut &[u8]| take(bytes, is_little_endian).map(u32::from_le_bytes);
    let header = integer(bytes)?;
    if header & HAS_SRID != 0 {
        integer(bytes)?;
    }
    let (iso, code) = ((header & 0xffff) / 1000, (header & 0xffff) % 1000);
    let dimensions = 2 + (header & (HAS_Z | HAS_M)).count_ones() + iso.count_ones();
    let mut points = |bytes: &mut &[u8], count: u32| {
        (0..count).try_for_each(|_| {
            let ordinate = |_| take(bytes, is_little_endian).map(f64::from_le_bytes);
            positions.push((0..dimensions).map(ordinate).collect::<Option<_>>()?);
            Some(())
        })
    };
    let name = *TYPES.get(code.checked_sub(1)? as usize)?;
    let count = if code == 1 { 1 } else { integer(bytes)? };
    match code {
        1 | 2 | 8 => points(bytes, count)?,
        3 | 17 => {
            for _ in 0..count {
                let in_ring = integer(bytes)?;
                points(bytes, in_ring)?;
            }
        }
        _ => {
            for _ in 0..count {
                wkb(bytes, positions, depth.checked_sub(1)?)?;
            }
        }
    }
    Some(name)
}

/// The next number's bytes, in little-endian order.
fn take<const N: usize>(bytes: &mut &[u8], is_little_endian: bool) -> Option<[u8; N]> {
    let mut number: [u8; N] = bytes.split_off(..N)?.try_into().ok()?;
    if !is_little_endian {
        number.reverse();
    }
    Some(number)
}

#[cfg(test)]
mod tests {
    use super::normalize;

    #[test]
    fn every_format_has_the_same_normal_form() {
        for text in [
            "POINT(1 2)",
            "SRID=4326; point z ( 1.0 2e0 -0 )",
            "MULTIPOINT((1 2), EMPTY)",
            r#"{"type": "Point", "coordinates": [1, 2.0], "bbox": [0, 0, 3, 3]}"#,
            "0101000020E6100000000000000000F03F0000000000000040",
            "00000003E93FF000000000000040000000000000000000000000000000",
        ] {
            assert_eq!(
                normalize(text, false).as_deref(),
                Some("POINT(1 2)"),
                "{text}"
            );
        }
        assert_eq!(
            normalize("POINT(190 100)", true).as_deref(),
            Some("POINT(-170 80)")
        );
    }

    #[test]
    fn malformed_input_is_compared_as_it_is() {
        let endless = "010700000001000000".repeat(100_000);
        for text in ["", "x", "0é", "010", "0102000000FFFFFFFF", "{}", &endless] {
            assert_eq!(normalize(text, false), None);
        }
    }
}
