//! The reader helpers, and the names that they share with the sink.

use mz_sink_guest::{Context, Info};
use official_clients::Language;
use turbopuffer_sink::Turbopuffer;

use super::*;

const NAMES: &str = include_str!("../../../readers/names.json");

fn vectors(kind: &str) -> Vec<Value> {
    let names: Value = serde_json::from_str(NAMES).unwrap();
    names[kind].as_array().unwrap().clone()
}

/// Gives each vector a sink `names<index>` with one document, whose title is the digest.
fn load_tenant_vectors(world: &mut World) {
    for (index, vector) in vectors("tenants").iter().enumerate() {
        let [sql, value, digest] =
            ["type", "value", "digest"].map(|field| vector[field].as_str().unwrap());
        let (ty, values) = match sql {
            "bigint" => (
                ColumnType::Int64,
                Values::Ints(vec![value.parse().unwrap()]),
            ),
            "uint8" => (
                ColumnType::Uint64,
                Values::Uints(vec![value.parse().unwrap()]),
            ),
            "uuid" => (ColumnType::Uuid, Values::texts([value])),
            _ => (ColumnType::Text, Values::texts([value])),
        };
        world.settings["namespace"] = json!(format!("names{index}-{{tenant_id}}"));
        let view = view("v", 1, &[("tenant_id", ty), ("title", ColumnType::Text)]);
        let stored = json!({"name": "v", "key": ["tenant_id"], "columns": [["tenant_id", sql]]});
        let checkpoint = json!({"nonce": "", "views": [stored]}).to_string();
        let mut batch = as_snapshot(changes(
            vec![full(values), full(Values::texts([digest]))],
            1,
        ));
        let (mut sink, _) = world.open(view);
        sink.write(&mut ChunkBatch::new(Info::default(), []), None, "A")
            .unwrap();
        sink.write(&mut batch, Some("A"), &checkpoint).unwrap();
    }
}

#[test]
fn namespaces_have_the_names_of_the_shared_vectors() {
    let mut world = world();
    load_tenant_vectors(&mut world);
    for (index, vector) in vectors("tenants").iter().enumerate() {
        let control = &world.documents(&format!("names{index}-control"))[0];
        let [active, digest] =
            [&control["active"], &vector["digest"]].map(|value| value.as_str().unwrap());
        assert_eq!(
            world.documents(&format!("{active}-{digest}"))[0]["title"],
            digest
        );
    }
}

#[test]
fn control_documents_have_the_names_of_the_shared_vectors() {
    for vector in vectors("sinks") {
        let world = world();
        let field = |name: &str| vector[name].as_str().unwrap();
        let second = View {
            name: field("view").into(),
            ..world.view.clone()
        };
        let context = Context {
            sink_id: field("sink_id").into(),
            config: config(world.settings.clone()),
            views: vec![world.view.clone(), second],
        };
        let (mut sink, _) = Turbopuffer::open(&world, context).unwrap();
        sink.write(&mut ChunkBatch::new(Info::default(), []), None, "A")
            .unwrap();
        let mut batch = load(&[]);
        batch.info.snapshot_of.push(1);
        sink.write(&mut batch, Some("A"), "B").unwrap();
        let document = &world.documents("docs-control")[0];
        assert_eq!(document["id"], field("document"));
        assert!(document[field("attribute")].is_string(), "{document}");
    }
}

/// The helper, the README's example and the scenario, as one program.
fn program(language: Language) -> String {
    let (fence, region, helper, scenario) = match language {
        Language::Python => (
            "```python\n",
            "region=\"aws-us-east-1\"",
            include_str!("../../../readers/python/mz_turbopuffer/__init__.py"),
            include_str!("../../../readers/python/tests/scenario.py"),
        ),
        Language::TypeScript => (
            "```typescript\n",
            "{ region: \"aws-us-east-1\" }",
            include_str!("../../../readers/typescript/index.ts"),
            include_str!("../../../readers/typescript/test/scenario.ts"),
        ),
    };
    let (_, example) = include_str!("../../../readers/README.md")
        .split_once(fence)
        .unwrap();
    let (example, _) = example.split_once("```").unwrap();
    assert!(example.contains(region));
    let example = example.replace(region, "").replace("my-sink-id", "sink-1");
    let imports_helper = |line: &str| {
        line.starts_with("from mz_turbopuffer") || line.ends_with("\"mz-turbopuffer\";")
    };
    let lines = [helper, &example, scenario]
        .into_iter()
        .flat_map(str::lines);
    Vec::from_iter(lines.filter(|line| !imports_helper(line))).join("\n")
}

#[test]
#[ignore = "needs the vendors' clients"]
fn the_helpers_hide_tombstones_follow_a_switch_and_tell_empty_from_deleted() {
    for language in Language::ALL {
        let mut world = routed(World::new(json!({"full_text_search": {"title": true}})));
        load_tenant_vectors(&mut world);
        let mut snapshots = Vec::new();
        for (template, rows) in [
            ("docs", &["acme 1 single"][..]),
            (TEMPLATE, &["acme 1 old", "initech 1 only old"]),
            (
                TEMPLATE,
                &[
                    "acme 1 green tea",
                    "acme 2 coffee",
                    "acme 3 tea",
                    "globex 1 tea",
                ],
            ),
        ] {
            world.settings["namespace"] = json!(template);
            world.write(load(rows)).unwrap();
            snapshots.push(world.active_name());
        }
        world.write(at(70, &["acme 3"])).unwrap();
        let url = world.server.url();
        let snapshots = snapshots.join(" ");
        let environment = [
            ("TURBOPUFFER_BASE_URL", &*url),
            ("TURBOPUFFER_API_KEY", "key"),
            ("SNAPSHOTS", &snapshots),
            ("NAMES", NAMES),
        ];
        assert_eq!(
            language.run(&program(language), &environment).unwrap(),
            "green tea\n"
        );
    }
}
