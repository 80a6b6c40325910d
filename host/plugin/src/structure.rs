//! Counts what a component consists of, before anything is compiled.
//!
//! Instantiation is fully determined by the file, so the file tells how many instances, memories
//! and tables there will be. Nested components multiply: a file of 4 KB can ask for a million
//! instances. Each definition is therefore summed up once, when it has been parsed, with everything
//! that one instance of it creates:
//!
//! ```text
//!   component A: 1 instance    component B: A + A = 2    component C: B + B = 4    ...
//! ```

use wasmparser::{
    BinaryReaderError, ComponentAlias, ComponentExternalKind as Kind, ComponentInstance,
    ComponentOuterAliasKind, ElementItems, Instance, Parser, Payload, SectionLimited,
};

use crate::text::clean;

/// Limits on the structure of a component. Set by the operator under `limits.component`.
///
/// Each field is a maximum. Items that are counted "in all" count once for each instantiation of
/// the component that contains them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ComponentLimits {
    /// Bytes of the file.
    pub size: u64,
    /// Levels of components and modules nested in each other.
    pub nesting: u64,
    /// Core modules.
    pub modules: u64,
    /// Functions with code.
    pub functions: u64,
    /// Types.
    pub types: u64,
    /// Imports of all modules and components.
    pub imports: u64,
    /// Exports of all modules and components.
    pub exports: u64,
    /// Imports, exports, aliases, canonical functions, types and instantiation arguments in all.
    pub definitions: u64,
    /// Instances of modules and components in all.
    pub instances: u64,
    /// Bytes that the host keeps for its instances in all, beside memories and tables: functions,
    /// globals, imports and lists of elements.
    pub instance_size: u64,
    /// Linear memories in all. Each takes at least 4 GiB of the host's address space, whatever
    /// its size.
    pub memories: u64,
    /// Tables in all.
    pub tables: u64,
    /// Elements of all tables together: when the component starts, and as they grow.
    pub table_elements: u64,
}

impl Default for ComponentLimits {
    fn default() -> Self {
        Self {
            size: 64 << 20,
            nesting: 16,
            modules: 200,
            functions: 250_000,
            types: 100_000,
            imports: 100_000,
            exports: 100_000,
            definitions: 50_000,
            instances: 500,
            instance_size: 64 << 20,
            memories: 4,
            tables: 16,
            table_elements: 1_000_000,
        }
    }
}

/// The longest name that is kept of an import or export, in bytes. Those of the contract are
/// shorter.
const NAME: usize = 256;

/// Bytes of host memory that an instance takes for each function or import of its module.
const FUNCTION: u64 = 32;
/// Bytes of host memory that an instance takes for each global, and each element of a segment.
const VALUE: u64 = 16;

/// What is known about a component without compiling it.
#[derive(Debug, Default)]
pub(crate) struct Structure {
    /// Names of what the component itself imports, sorted.
    pub(crate) imports: Vec<String>,
    /// Names of what it exports, sorted.
    pub(crate) exports: Vec<String>,
}

/// Why a component is refused.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// The component is malformed.
    Invalid(String),
    /// The component exceeds a setting under `limits.component`.
    Over {
        found: u64,
        what: &'static str,
        setting: &'static str,
        allowed: u64,
    },
    /// The component instantiates a module or component that is passed to it, so its instances
    /// cannot be counted in advance.
    HandedOn,
}

impl From<BinaryReaderError> for Refusal {
    fn from(error: BinaryReaderError) -> Self {
        Self::Invalid(error.to_string())
    }
}

/// Counts everything in a component, and stops at the first limit.
pub(crate) fn read(bytes: &[u8], limits: &ComponentLimits) -> Result<Structure, Refusal> {
    let mut reader = Reader {
        limits,
        counted: Counted::default(),
        around: Vec::new(),
        scope: Scope::default(),
        structure: Structure::default(),
    };
    for payload in Parser::new(0).parse_all(bytes) {
        reader.payload(payload?)?;
    }
    reader.structure.imports.sort();
    reader.structure.exports.sort();
    Ok(reader.structure)
}

/// The totals over the whole file, which do not depend on how often anything is instantiated.
#[derive(Default)]
struct Counted {
    modules: u64,
    functions: u64,
    types: u64,
    imports: u64,
    exports: u64,
}

/// The resources that one instantiation creates, including its nested instances. Sums saturate
/// instead of overflowing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Makes {
    /// Imports, exports, aliases, canonical functions, types and instantiation arguments.
    definitions: u64,
    instances: u64,
    /// Bytes of host memory, excluding linear memories and tables.
    instance_size: u64,
    memories: u64,
    tables: u64,
    table_elements: u64,
}

impl Makes {
    fn add(&mut self, other: Self) {
        let sum = |to: &mut u64, more: u64| *to = to.saturating_add(more);
        sum(&mut self.definitions, other.definitions);
        sum(&mut self.instances, other.instances);
        sum(&mut self.instance_size, other.instance_size);
        sum(&mut self.memories, other.memories);
        sum(&mut self.tables, other.tables);
        sum(&mut self.table_elements, other.table_elements);
    }
}

/// A component or module that is being parsed, with its index spaces of modules and components. An
/// entry is `None` if its definition is unknown, because it is imported or is an instance's export.
#[derive(Default)]
struct Scope {
    makes: Makes,
    modules: Vec<Option<Makes>>,
    components: Vec<Option<Makes>>,
    is_module: bool,
}

struct Reader<'a> {
    limits: &'a ComponentLimits,
    counted: Counted,
    /// The scope that is being parsed. `around` holds the enclosing scopes, the outermost first.
    scope: Scope,
    around: Vec<Scope>,
    structure: Structure,
}

impl Reader<'_> {
    fn payload(&mut self, payload: Payload) -> Result<(), Refusal> {
        match payload {
            Payload::ModuleSection { .. } => {
                self.counted.modules += 1;
                self.begin(true)
            }
            Payload::ComponentSection { .. } => self.begin(false),
            Payload::End(_) => {
                self.end();
                Ok(())
            }
            Payload::TypeSection(section) => self.types(section.count()),
            Payload::CoreTypeSection(section) => self.types(section.count()),
            Payload::ComponentTypeSection(section) => {
                self.defines(section.count())?;
                self.types(section.count())
            }
            Payload::FunctionSection(section) => {
                self.counted.functions += u64::from(section.count());
                self.holds(section.count(), FUNCTION)
            }
            Payload::GlobalSection(section) => self.holds(section.count(), VALUE),
            Payload::ElementSection(section) => {
                for element in section {
                    let count = match element?.items {
                        ElementItems::Functions(items) => items.count(),
                        ElementItems::Expressions(_, items) => items.count(),
                    };
                    self.holds(count, VALUE)?;
                }
                Ok(())
            }
            Payload::ImportSection(section) => {
                self.holds(section.count(), FUNCTION)?;
                self.imports(section.count())
            }
            Payload::ExportSection(section) => self.exports(section.count()),
            Payload::MemorySection(section) => self.makes(Makes {
                memories: section.count().into(),
                ..Makes::default()
            }),
            Payload::TableSection(section) => {
                for table in section {
                    self.makes(Makes {
                        tables: 1,
                        table_elements: table?.ty.initial,
                        ..Makes::default()
                    })?;
                }
                Ok(())
            }
            Payload::ComponentImportSection(section) => {
                self.imports(section.count())?;
                self.defines(section.count())?;
                let is_outermost = self.around.is_empty();
                for import in section {
                    let import = import?;
                    if is_outermost {
                        let name = clean(import.name.name, NAME);
                        self.structure.imports.push(name);
                    }
                    self.define(import.ty.kind(), None);
                }
                Ok(())
            }
            Payload::ComponentExportSection(section) => {
                self.exports(section.count())?;
                self.defines(section.count())?;
                let is_outermost = self.around.is_empty();
                for export in section {
                    let export = export?;
                    if is_outermost {
                        let name = clean(export.name.name, NAME);
                        self.structure.exports.push(name);
                    }
                    // An export gets a new index, too.
                    let same = self.lookup(export.kind, 0, export.index)?;
                    self.define(export.kind, same);
                }
                Ok(())
            }
            Payload::InstanceSection(section) => self.each(section, |reader, instance| {
                let (makes, parts) = match instance {
                    Instance::Instantiate { module_index, args } => {
                        let module = reader.lookup(Kind::Module, 0, module_index)?;
                        (module.ok_or(Refusal::HandedOn)?, args.len())
                    }
                    Instance::FromExports(exports) => (Makes::default(), exports.len()),
                };
                reader.makes(makes)?;
                reader.defines(parts)
            }),
            Payload::ComponentInstanceSection(section) => self.each(section, |reader, instance| {
                let (makes, parts) = match instance {
                    ComponentInstance::Instantiate {
                        component_index,
                        args,
                    } => {
                        let component = reader.lookup(Kind::Component, 0, component_index)?;
                        (component.ok_or(Refusal::HandedOn)?, args.len())
                    }
                    ComponentInstance::FromExports(exports) => (Makes::default(), exports.len()),
                };
                reader.makes(makes)?;
                reader.defines(parts)
            }),
            Payload::ComponentAliasSection(section) => self.each(section, Self::alias),
            Payload::ComponentCanonicalSection(section) => self.defines(section.count()),
            _ => Ok(()),
        }
    }

    /// Counts each item of `section` as a definition, and calls `item` for it.
    fn each<'a, T: wasmparser::FromReader<'a>>(
        &mut self,
        section: SectionLimited<'a, T>,
        item: impl Fn(&mut Self, T) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        // Check the count first, so that an oversized section is not parsed.
        self.defines(section.count())?;
        for read in section {
            item(self, read?)?;
        }
        Ok(())
    }

    fn alias(&mut self, alias: ComponentAlias) -> Result<(), Refusal> {
        match alias {
            ComponentAlias::InstanceExport { kind, .. } => self.define(kind, None),
            ComponentAlias::Outer { kind, count, index } => {
                let kind = match kind {
                    ComponentOuterAliasKind::CoreModule => Kind::Module,
                    ComponentOuterAliasKind::Component => Kind::Component,
                    _ => return Ok(()),
                };
                let makes = self.lookup(kind, count, index)?;
                self.define(kind, makes);
            }
            ComponentAlias::CoreInstanceExport { .. } => {}
        }
        Ok(())
    }

    fn begin(&mut self, is_module: bool) -> Result<(), Refusal> {
        let scope = Scope {
            is_module,
            makes: Makes {
                instances: 1,
                ..Makes::default()
            },
            ..Scope::default()
        };
        self.around.push(std::mem::replace(&mut self.scope, scope));
        self.check()
    }

    /// Ends the current scope, and registers it in the enclosing component, which can then
    /// instantiate it.
    fn end(&mut self) {
        if let Some(outer) = self.around.pop() {
            let scope = std::mem::replace(&mut self.scope, outer);
            let kind = match scope.is_module {
                true => Kind::Module,
                false => Kind::Component,
            };
            self.define(kind, Some(scope.makes));
        }
    }

    /// Gives the next index to a module or component. Other items need no index here.
    fn define(&mut self, kind: Kind, makes: Option<Makes>) {
        match kind {
            Kind::Module => self.scope.modules.push(makes),
            Kind::Component => self.scope.components.push(makes),
            _ => {}
        }
    }

    /// Looks up a module or component in the scope that is `outward` levels above the current one.
    /// Returns `None` for other kinds of items.
    fn lookup(&self, kind: Kind, outward: u32, index: u32) -> Result<Option<Makes>, Refusal> {
        let mut scopes = std::iter::once(&self.scope).chain(self.around.iter().rev());
        let scope = scopes.nth(outward as usize).ok_or_else(|| {
            Refusal::Invalid("it refers to a component that does not enclose it".to_owned())
        })?;
        let (definitions, kind) = match kind {
            Kind::Module => (&scope.modules, "module"),
            Kind::Component => (&scope.components, "component"),
            _ => return Ok(None),
        };
        definitions.get(index as usize).copied().ok_or_else(|| {
            Refusal::Invalid(format!("it refers to {kind} {index}, which does not exist"))
        })
    }

    fn types(&mut self, count: u32) -> Result<(), Refusal> {
        self.counted.types += u64::from(count);
        self.check()
    }

    fn imports(&mut self, count: u32) -> Result<(), Refusal> {
        self.counted.imports += u64::from(count);
        self.check()
    }

    fn exports(&mut self, count: u32) -> Result<(), Refusal> {
        self.counted.exports += u64::from(count);
        self.check()
    }

    fn defines(&mut self, count: impl TryInto<u64>) -> Result<(), Refusal> {
        self.makes(Makes {
            definitions: count.try_into().unwrap_or(u64::MAX),
            ..Makes::default()
        })
    }

    /// Adds `count` items of `size` bytes to the size of each instance of the current module.
    fn holds(&mut self, count: u32, size: u64) -> Result<(), Refusal> {
        self.makes(Makes {
            instance_size: u64::from(count) * size,
            ..Makes::default()
        })
    }

    fn makes(&mut self, makes: Makes) -> Result<(), Refusal> {
        self.scope.makes.add(makes);
        self.check()
    }

    fn check(&self) -> Result<(), Refusal> {
        let counted = &self.counted;
        let makes = &self.scope.makes;
        let limits = self.limits;
        within("nesting", self.around.len() as u64, limits.nesting)?;
        within("modules", counted.modules, limits.modules)?;
        within("functions", counted.functions, limits.functions)?;
        within("types", counted.types, limits.types)?;
        within("imports", counted.imports, limits.imports)?;
        within("exports", counted.exports, limits.exports)?;
        within("definitions", makes.definitions, limits.definitions)?;
        within("instances", makes.instances, limits.instances)?;
        within("instance_size", makes.instance_size, limits.instance_size)?;
        within("memories", makes.memories, limits.memories)?;
        within("tables", makes.tables, limits.tables)?;
        within(
            "table_elements",
            makes.table_elements,
            limits.table_elements,
        )
    }
}

/// Checks a count against a setting under `limits.component`.
fn within(setting: &'static str, found: u64, allowed: u64) -> Result<(), Refusal> {
    if found <= allowed {
        return Ok(());
    }
    let what = match setting {
        "nesting" => "levels of nested components",
        "definitions" => "definitions in all its instances",
        "instance_size" => "bytes of functions, globals, imports and elements in all its instances",
        "table_elements" => "elements in its tables",
        items => items,
    };
    Err(Refusal::Over {
        found,
        what,
        setting,
        allowed,
    })
}
