//! Compiles a regular expression to the instructions of the [matcher](super::matcher).

use regex_syntax::hir::{Capture, Class, ClassUnicodeRange, Hir, HirKind, Look, Repetition};

/// Counted repetitions are unrolled, so nested ones multiply.
const MAX_INSTRUCTIONS: usize = 50_000;

/// The instructions of one pattern.
#[derive(Clone, Debug, Default)]
pub(super) struct Program {
    pub instructions: Vec<Instruction>,
    /// For each instruction, the bytes with which the rest of a match may start.
    pub first_bytes: Vec<ByteSet>,
    /// The number of places that it saves.
    pub slots: usize,
    pub has_subpatterns: bool,
    /// The number of loops and subpatterns around the next instruction.
    depth: usize,
}

#[derive(Clone, Debug)]
pub(super) enum Instruction {
    Literal(Box<[u8]>),
    Run {
        class: Box<CharClass>,
        min: usize,
        max: usize,
        is_greedy: bool,
        /// For a wildcard such as `.*`, the slot of the earliest end that was tried. Outside loops and subpatterns, a
        /// search returns to a run only after all its ends have failed.
        tried: Option<usize>,
    },
    Look(Look),
    /// Tries the first target, and then the second.
    Split(usize, usize),
    Jump(usize),
    Save(usize),
    /// Returns to the start of a loop, unless the turn that began at the saved place was empty.
    Repeat {
        slot: usize,
        start: usize,
    },
    /// The instructions up to `after` are a search of their own, for at most `max_len` bytes.
    Subpattern {
        kind: Subpattern,
        max_len: usize,
        after: usize,
    },
    Match,
}

/// The groups that the regex crate's syntax lacks. They pass its parser as groups with special names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subpattern {
    Atomic,
    Ahead,
    NotAhead,
    Behind,
    NotBehind,
}

impl Subpattern {
    /// Each kind with the text that opens it.
    pub const ALL: [(Subpattern, &str); 5] = [
        (Subpattern::Atomic, "(?>"),
        (Subpattern::Ahead, "(?="),
        (Subpattern::NotAhead, "(?!"),
        (Subpattern::Behind, "(?<="),
        (Subpattern::NotBehind, "(?<!"),
    ];

    /// The name for the group with this number.
    pub fn group_name(self, group: usize) -> String {
        format!("{self:?}{group}")
    }

    pub fn of(group: &Capture) -> Option<Subpattern> {
        let name = group.name.as_deref()?;
        Subpattern::ALL
            .into_iter()
            .map(|(kind, _)| kind)
            .find(|kind| kind.group_name(group.index as usize) == name)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ByteSet([u64; 4]);

impl ByteSet {
    const ALL: ByteSet = ByteSet([u64::MAX; 4]);

    fn of(bytes: impl IntoIterator<Item = u8>) -> ByteSet {
        let mut set = ByteSet::default();
        for byte in bytes {
            set.0[usize::from(byte / 64)] |= 1 << (byte % 64);
        }
        set
    }

    #[inline(always)]
    pub fn has(&self, byte: u8) -> bool {
        self.0[usize::from(byte / 64)] >> (byte % 64) & 1 == 1
    }

    /// The only member, if it is ASCII.
    #[inline(always)]
    pub fn as_single(&self) -> Option<u8> {
        let [low, high, 0, 0] = self.0 else { return None };
        let bits = u128::from(high) << 64 | u128::from(low);
        bits.is_power_of_two().then(|| bits.trailing_zeros() as u8)
    }

    fn union(self, other: ByteSet) -> ByteSet {
        ByteSet(std::array::from_fn(|at| self.0[at] | other.0[at]))
    }
}

/// A set of characters, or of bytes.
#[derive(Clone, Debug)]
pub(super) struct CharClass {
    /// The members of one byte.
    narrow: [bool; 256],
    /// Whether it matches anything.
    pub has_all: bool,
    /// The ranges that reach beyond ASCII.
    wide: Vec<ClassUnicodeRange>,
}

impl CharClass {
    /// The class of an expression that matches one character.
    fn of(hir: &Hir) -> Option<CharClass> {
        let narrow = match hir.kind() {
            HirKind::Literal(literal) if literal.0.len() == 1 => ByteSet::of([literal.0[0]]),
            HirKind::Class(Class::Bytes(class)) => {
                ByteSet::of(class.iter().flat_map(|range| range.start()..=range.end()))
            }
            HirKind::Class(Class::Unicode(class)) => {
                let ascii =
                    class.iter().flat_map(|range| range.start()..=range.end()).take_while(char::is_ascii);
                let wide = class.iter().filter(|range| !range.end().is_ascii()).copied().collect();
                return Some(CharClass::new(ByteSet::of(ascii.map(|letter| letter as u8)), wide));
            }
            _ => return None,
        };
        Some(CharClass::new(narrow, Vec::new()))
    }

    fn new(narrow: ByteSet, wide: Vec<ClassUnicodeRange>) -> CharClass {
        let has_all = narrow == ByteSet::ALL || wide == [ClassUnicodeRange::new('\0', char::MAX)];
        CharClass { narrow: std::array::from_fn(|byte| narrow.has(byte as u8)), has_all, wide }
    }

    fn first_bytes(&self) -> ByteSet {
        ByteSet::of(
            (0..=u8::MAX)
                .filter(|byte| self.narrow[usize::from(*byte)] || !byte.is_ascii() && self.has_wide_chars()),
        )
    }

    pub fn has_wide_chars(&self) -> bool {
        !self.wide.is_empty()
    }

    /// The place after the member at `at`.
    #[inline(always)]
    pub fn step(&self, text: &[u8], at: usize) -> Option<usize> {
        match *text.get(at)? {
            byte if self.narrow[usize::from(byte)] => Some(at + 1),
            ..0x80 => None,
            _ => self.wide_length(&text[at..]).map(|length| at + length),
        }
    }

    #[cold]
    fn wide_length(&self, text: &[u8]) -> Option<usize> {
        let (letter, length) = first_char(text);
        let range = self.wide.get(self.wide.partition_point(|range| range.end() < letter))?;
        (range.start() <= letter).then_some(length)
    }

    /// The place after at most `max` members, and their number.
    #[inline(always)]
    pub fn skip(&self, text: &[u8], mut at: usize, max: usize) -> (usize, usize) {
        let mut count = 0;
        while count < max
            && let Some(next) = self.step(text, at)
        {
            at = next;
            count += 1;
        }
        (at, count)
    }
}

/// The first character and its length. A byte that is no UTF-8 counts as the replacement character.
pub(super) fn first_char(text: &[u8]) -> (char, usize) {
    let letter =
        text[..text.len().min(4)].utf8_chunks().next().and_then(|chunk| chunk.valid().chars().next());
    letter.map_or((char::REPLACEMENT_CHARACTER, 1), |letter| (letter, letter.len_utf8()))
}

impl Program {
    pub fn new(hir: &Hir) -> Result<Program, String> {
        let mut program = Program { slots: 2 * (last_group(hir) + 1), ..Program::default() };
        program.add(hir)?;
        program.instructions.push(Instruction::Match);
        program.find_first_bytes();
        Ok(program)
    }

    fn add(&mut self, hir: &Hir) -> Result<(), String> {
        if self.next() > MAX_INSTRUCTIONS {
            return Err("the pattern is too large".to_owned());
        }

        match hir.kind() {
            HirKind::Empty => {}
            HirKind::Literal(literal) => self.instructions.push(Instruction::Literal(literal.0.clone())),
            HirKind::Class(_) => {
                self.add_repetition(&Repetition {
                    min: 1,
                    max: Some(1),
                    greedy: true,
                    sub: Box::new(hir.clone()),
                })?;
            }
            HirKind::Look(
                look @ (Look::Start
                | Look::End
                | Look::StartLF
                | Look::EndLF
                | Look::WordUnicode
                | Look::WordUnicodeNegate),
            ) => {
                self.instructions.push(Instruction::Look(*look));
            }
            HirKind::Look(_) => return Err(format!("`{hir}` is not supported")),
            HirKind::Repetition(repetition) => self.add_repetition(repetition)?,
            HirKind::Capture(group) => self.add_group(group)?,
            HirKind::Concat(parts) => parts.iter().try_for_each(|part| self.add(part))?,
            HirKind::Alternation(parts) => self.add_alternatives(parts)?,
        }
        Ok(())
    }

    fn add_nested(&mut self, hir: &Hir) -> Result<(), String> {
        self.depth += 1;
        self.add(hir).map(|()| self.depth -= 1)
    }

    fn add_group(&mut self, group: &Capture) -> Result<(), String> {
        let start = self.reserve();
        if Subpattern::of(group).is_some() {
            self.add_nested(&group.sub)?
        } else {
            self.add(&group.sub)?
        }

        if let Some(kind) = Subpattern::of(group) {
            let max_len = group.sub.properties().maximum_len().unwrap_or(usize::MAX);
            self.instructions.push(Instruction::Match);
            self.instructions[start] = Instruction::Subpattern { kind, max_len, after: self.next() };
            self.has_subpatterns = true;
        } else {
            self.instructions[start] = Instruction::Save(2 * group.index as usize);
            self.instructions.push(Instruction::Save(2 * group.index as usize + 1));
        }
        Ok(())
    }

    fn add_alternatives(&mut self, parts: &[Hir]) -> Result<(), String> {
        let Some((last, others)) = parts.split_last() else { return Ok(()) };
        let mut exits = Vec::new();
        for part in others {
            let split = self.reserve();
            self.add(part)?;
            exits.push(self.reserve());
            self.instructions[split] = Instruction::Split(split + 1, self.next());
        }
        self.add(last)?;

        for exit in exits {
            self.instructions[exit] = Instruction::Jump(self.next());
        }
        Ok(())
    }

    fn add_repetition(&mut self, Repetition { min, max, greedy, sub }: &Repetition) -> Result<(), String> {
        if let Some(class) = CharClass::of(sub) {
            let tried = (self.depth == 0 && max.is_none() && class.has_all).then_some(self.slots);
            self.slots += usize::from(tried.is_some());
            let max = max.map_or(usize::MAX, |max| max as usize);
            self.instructions.push(Instruction::Run {
                class: Box::new(class),
                min: *min as usize,
                max,
                is_greedy: *greedy,
                tried,
            });
            return Ok(());
        }

        (0..*min).try_for_each(|_| self.add(sub))?;
        let mut splits = Vec::new();
        if let Some(max) = max {
            for _ in *min..*max {
                splits.push(self.reserve());
                self.add(sub)?;
            }
        } else {
            let start = self.reserve();
            let slot = self.slots;
            self.slots += 1;
            self.instructions.push(Instruction::Save(slot));
            self.add_nested(sub)?;
            self.instructions.push(Instruction::Repeat { slot, start });
            splits.push(start);
        }

        let exit = self.next();
        for split in splits {
            self.instructions[split] = if *greedy {
                Instruction::Split(split + 1, exit)
            } else {
                Instruction::Split(exit, split + 1)
            };
        }
        Ok(())
    }

    fn next(&self) -> usize {
        self.instructions.len()
    }

    /// Leaves room for an instruction whose target is not known yet.
    fn reserve(&mut self) -> usize {
        self.instructions.push(Instruction::Match);
        self.next() - 1
    }

    /// Loops refer to earlier instructions, so the sets grow until they are stable.
    fn find_first_bytes(&mut self) {
        let mut sets = vec![ByteSet::default(); self.next()];
        while sets != self.first_bytes {
            self.first_bytes.clone_from(&sets);
            for (pc, instruction) in self.instructions.iter().enumerate().rev() {
                sets[pc] = match instruction {
                    Instruction::Match => ByteSet::ALL,
                    Instruction::Literal(bytes) => ByteSet::of([bytes[0]]),
                    Instruction::Run { class, min, .. } => {
                        let own = class.first_bytes();
                        if *min == 0 { own.union(sets[pc + 1]) } else { own }
                    }
                    Instruction::Look(Look::End) => ByteSet::default(),
                    Instruction::Look(_)
                    | Instruction::Save(_)
                    | Instruction::Subpattern { kind: Subpattern::Atomic, .. } => sets[pc + 1],
                    Instruction::Jump(target) | Instruction::Subpattern { after: target, .. } => {
                        sets[*target]
                    }
                    Instruction::Split(first, second) => sets[*first].union(sets[*second]),
                    Instruction::Repeat { start, .. } => sets[*start].union(sets[pc + 1]),
                };
            }
        }
    }
}

fn last_group(hir: &Hir) -> usize {
    let own = if let HirKind::Capture(group) = hir.kind() { group.index as usize } else { 0 };
    hir.kind().subs().iter().map(last_group).fold(own, usize::max)
}
