//! Random commands, with the writes that the model expects of them.

use std::collections::BTreeMap;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use super::model::{
    DIMENSIONS, Edit, LABEL_SETS, OF_PLAN, PLAN, SERIES, Settings, World, Write, Writes,
};

const ITEMS: [&str; 3] = ["red", "green", "blue"];

/// The numbers of tenants and of plans from which no further one is created.
const TENANTS: usize = 3;
const PLANS: usize = 2;

/// A command of `spanmillctl`. It runs in a directory that has the file `backup`.
#[derive(Clone, Debug)]
pub(super) struct Command {
    pub(super) line: String,
    pub(super) kind: Kind,
}

#[derive(Clone, Debug)]
pub(super) enum Kind {
    One(String, Write),
    RollOut(Edit, String),
    UndoAll(String),
    /// A file with the settings of tenants and plans, its name for the history, and whether it prunes.
    Apply(BTreeMap<String, Settings>, String, bool),
    Export,
    Import,
    Restore(String),
}

pub(super) struct Generator {
    pub(super) random: StdRng,
    /// Makes numbers, ids and names unique.
    counter: u32,
    names: Vec<String>,
}

impl Command {
    pub(super) fn import() -> Self {
        Self::new("backup import backup --yes", Kind::Import)
    }

    pub(super) fn export() -> Self {
        Self::new("backup export backup", Kind::Export)
    }

    fn new(line: impl Into<String>, kind: Kind) -> Self {
        let line = line.into();
        Self { line, kind }
    }

    /// Returns the writes of the command if it begins now.
    pub(super) fn writes(&self, world: &World) -> Writes {
        let each = |ids: Vec<String>, write: Write| {
            Vec::from_iter(ids.into_iter().map(|id| (id, write.clone())))
        };
        let saved = world.backup.iter().flat_map(|it| it.iter());
        let writes = match &self.kind {
            Kind::One(id, Write::Undo(name)) if !has_name(world, name).contains(id) => Vec::new(),
            Kind::One(id, write) => vec![(id.clone(), write.clone())],
            Kind::RollOut(edit, name) => {
                each(world.tenants(), Write::RollOut(edit.clone(), name.clone()))
            }
            Kind::UndoAll(name) => each(has_name(world, name), Write::Undo(name.clone())),
            Kind::Apply(file, name, prunes) => writes_of_file(world, file, name, *prunes),
            Kind::Export => {
                let reads = each(world.ids(|_, _| true), Write::Export);
                [reads, vec![(String::new(), Write::SaveBackup)]].concat()
            }
            Kind::Import => saved
                .map(|(id, it)| (id.clone(), Write::Import(it.clone())))
                .collect(),
            Kind::Restore(tenant) => saved
                .filter(|(id, _)| *id == tenant)
                .map(|(id, it)| (id.clone(), Write::Restore(it.clone())))
                .collect(),
        };
        match writes.is_empty() {
            true => vec![(String::new(), Write::Impossible)],
            false => writes,
        }
    }

    /// Returns the name and the text of the file that the command reads.
    pub(super) fn file(&self) -> Option<(&str, String)> {
        let Kind::Apply(declared, ..) = &self.kind else {
            return None;
        };
        let mut file = json!({"plans": {}, "tenants": {}});
        for (id, settings) in declared {
            let plan = id.strip_prefix(OF_PLAN);
            let block = &mut file[plan.map_or("tenants", |_| "plans")][plan.unwrap_or(id)];
            *block = json!({});
            for (path, value) in settings.iter().filter(|it| plan.is_none() || *it.0 != PLAN) {
                let setting = path.split('.').fold(&mut *block, |it, key| &mut it[key]);
                *setting = serde_json::from_str::<Value>(value).unwrap();
            }
        }
        Some((self.line.split(' ').nth(2)?, file.to_string()))
    }
}

impl Generator {
    pub(super) fn new(random: StdRng) -> Self {
        Self {
            random,
            counter: 1_000,
            names: Vec::new(),
        }
    }

    /// Returns a command that makes sense in a world. It can still have to fail.
    pub(super) fn command(&mut self, world: &World) -> Command {
        loop {
            if let Some(command) = self.attempt(world) {
                return command;
            }
        }
    }

    fn attempt(&mut self, world: &World) -> Option<Command> {
        let (tenants, plans) = (world.tenants(), world.plans());
        let one = |line, id, write| Command::new(line, Kind::One(id, write));
        Some(match self.random.random_range(0..24) {
            0..3 => {
                let id = self.pick(&[tenants, plans].concat())?;
                let (edit, words) = self.edit(world, &id)?;
                let name = self.random.random_bool(0.6).then(|| self.name());
                let line = format!("{}{}", of_record(&id, &words), option(name.as_ref()));
                one(line, id, Write::Edit(edit, name))
            }
            3..7 => {
                let ((edit, words), name) = (self.edit(world, "")?, self.name());
                let line =
                    format!("overrides {words} --name {name} --all-tenants --yes --watch 0s");
                Command::new(line, Kind::RollOut(edit, name))
            }
            7..10 => {
                let name = self.recent_name()?;
                let line = format!("overrides undo {name} --all-tenants");
                Command::new(line, Kind::UndoAll(name))
            }
            10 => {
                let name = self.recent_name()?;
                let id = self.pick(&has_name(world, &name))?;
                one(
                    of_record(&id, &format!("undo {name}")),
                    id,
                    Write::Undo(name),
                )
            }
            11..15 => self.apply(world)?,
            15 if plans.len() < PLANS => {
                let (id, name) = (format!("{OF_PLAN}p{}", self.next()), self.name());
                let settings = Settings::from([own_name(&id), (SERIES, self.next().to_string())]);
                let line = of_record(
                    &id,
                    &format!("create {SERIES}={} --name {name}", settings[SERIES]),
                );
                one(line, id, Write::CreatePlan(settings, name))
            }
            15 | 16 => {
                let id = self.pick(&plans)?;
                one(of_record(&id, "delete"), id, Write::Delete(None))
            }
            17 => {
                let id = self.pick(&tenants)?;
                let suspends = !world.records[&id].is_suspended;
                let verb = if suspends { "suspend" } else { "resume" };
                one(format!("tenant {verb} {id}"), id, Write::Suspend(suspends))
            }
            18 | 19 if tenants.len() > 1 => {
                let id = self.pick(&tenants)?;
                one(format!("tenant delete {id} --yes"), id, Write::Delete(None))
            }
            20 => Command::export(),
            21 if world.backup.is_some() => Command::import(),
            _ => {
                let saved = world.backup.as_ref()?;
                let id = self.pick(&world.ids(|id, it| {
                    it.is_deleted && saved.get(id).is_some_and(|it| !it.is_deleted)
                }))?;
                let line = format!("backup restore-tenant backup {id} --same-customer");
                Command::new(line, Kind::Restore(id))
            }
        })
    }

    /// Returns a command that applies a file. Its name can be that of an earlier file.
    pub(super) fn apply(&mut self, world: &World) -> Option<Command> {
        let (mut plans, mut tenants) = (world.plans(), world.tenants());
        for (ids, start, enough) in [(&mut plans, "plan:p", PLANS), (&mut tenants, "t", TENANTS)] {
            let missing = enough.saturating_sub(ids.len());
            ids.retain(|_| self.random.random_bool(0.8));
            ids.extend((0..missing).map(|_| format!("{start}{}", self.next())));
        }
        tenants.first()?;
        let mut file = BTreeMap::new();
        for id in plans.iter().chain(&tenants) {
            let mut settings = Settings::new();
            for path in [SERIES, LABEL_SETS] {
                if self.random.random() {
                    settings.insert(path, self.next().to_string());
                }
            }
            if self.random.random_bool(0.3) {
                settings.insert(DIMENSIONS, json!([self.pick(&ITEMS)?]).to_string());
            }
            match id.starts_with(OF_PLAN) {
                true => settings.extend([own_name(id)]),
                false => settings.extend(self.pick(&plans).as_deref().map(own_name)),
            }
            file.insert(id.clone(), settings);
        }
        let (name, prunes) = (
            format!("git{}", self.random.random_range(0..3)),
            self.random.random(),
        );
        self.names.push(name.clone());
        let prune = if prunes { " --prune" } else { "" };
        let line = format!("overrides apply {}.json --name {name}{prune}", self.next());
        Some(Command::new(line, Kind::Apply(file, name, prunes)))
    }

    /// Returns an edit of a record, and the words for it.
    fn edit(&mut self, world: &World, id: &str) -> Option<(Edit, String)> {
        let (path, item) = (self.pick(&[SERIES, LABEL_SETS])?, self.pick(&ITEMS)?);
        Some(match self.random.random_range(0..8) {
            0 => (Edit::Unset(path), format!("unset {path}")),
            1 | 2 => (Edit::Add(item), format!("add {DIMENSIONS}={item}")),
            3 => (Edit::Remove(item), format!("remove {DIMENSIONS}={item}")),
            4 | 5 if !id.starts_with(OF_PLAN) => {
                let plan = self.pick(&world.plans())?;
                let words = format!("set --plan {}", plan.trim_start_matches(OF_PLAN));
                (Edit::Set([own_name(&plan)].into()), words)
            }
            _ => {
                let value = self.next().to_string();
                let words = format!("set {path}={value}");
                (Edit::Set([(path, value)].into()), words)
            }
        })
    }

    fn name(&mut self) -> String {
        let name = format!("n{}", self.next());
        self.names.push(name.clone());
        name
    }

    fn recent_name(&mut self) -> Option<String> {
        self.names
            .rchunks(4)
            .next()?
            .choose(&mut self.random)
            .cloned()
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items.choose(&mut self.random).cloned()
    }

    fn next(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }
}

fn writes_of_file(
    world: &World,
    file: &BTreeMap<String, Settings>,
    name: &str,
    prunes: bool,
) -> Writes {
    let (mut writes, name, plans) = (Writes::new(), Some(name.to_owned()), world.plans());
    for (id, settings) in file {
        let mut add = |write| writes.push((id.clone(), write));
        match world.records.get(id) {
            _ if id.starts_with(OF_PLAN) && !plans.contains(id) => {
                add(Write::Create(settings.clone(), name.clone()));
            }
            Some(record) if record.is_deleted => add(Write::Impossible),
            Some(_) => add(Write::Edit(
                Edit::Declare(settings.clone(), prunes),
                name.clone(),
            )),
            None => {
                let mut plan = settings.clone();
                plan.retain(|path, _| *path == PLAN);
                add(Write::Create(plan, None));
                add(Write::Edit(Edit::Set(settings.clone()), name.clone()));
            }
        }
    }
    let pruned = plans
        .into_iter()
        .filter(|it| prunes && !file.contains_key(it));
    writes.extend(pruned.map(|id| (id, Write::Delete(name.clone()))));
    writes
}

/// Returns the ids of the records that have a change with a name, also one that was undone.
fn has_name(world: &World, name: &str) -> Vec<String> {
    world.ids(|_, record| !record.is_deleted && record.labels().iter().any(|(it, _)| it == name))
}

/// Returns the setting that names a plan.
pub(super) fn own_name(plan: &str) -> (&'static str, String) {
    (PLAN, json!(plan.trim_start_matches(OF_PLAN)).to_string())
}

/// Returns the command line that begins with the verb of `words`, for a tenant or a plan.
fn of_record(id: &str, words: &str) -> String {
    let (verb, rest) = words.split_once(' ').unwrap_or((words, ""));
    match id.strip_prefix(OF_PLAN) {
        Some(plan) => format!("plans {verb} {plan} {rest}"),
        None => format!("overrides {words} --tenant {id}"),
    }
}

fn option(name: Option<&String>) -> String {
    name.map(|it| format!(" --name {it}")).unwrap_or_default()
}
