//! Checks the names in a template, and routes each value through [`functions::GUARD`].

use std::ops::Range;

use gotmpl::parse::{BranchNode, CommandNode, DefineNode, Expr, ListNode, Node, PipeNode, Pos, SmolStr};

use super::{TemplateError, functions};
use mcpp::base::config::suggest;

/// Each `else if` is one more level.
const MAX_NESTING: usize = 32;

pub const NAMED_TEMPLATES: &str = "named templates are not supported; write the text in place";

/// Returns the labels that the template names, with their places.
pub fn check(
    text: &str,
    body: &mut ListNode,
    definitions: &[DefineNode],
) -> Result<Vec<(String, Range<usize>)>, TemplateError> {
    let variables = ["$labels", "$value", "$", "$externalLabels", "$externalURL"].map(SmolStr::from).to_vec();
    let mut checker = TemplateChecker { text, variables, dot_is_root: true, depth: 0, labels: Vec::new() };
    if let Some(definition) = definitions.first() {
        return Err(checker.error(definition.pos, &definition.name, NAMED_TEMPLATES));
    }
    checker.list(body)?;
    Ok(checker.labels)
}

struct TemplateChecker<'a> {
    text: &'a str,
    /// The variables in scope.
    variables: Vec<SmolStr>,
    /// False inside `with` and `range`.
    dot_is_root: bool,
    depth: usize,
    labels: Vec<(String, Range<usize>)>,
}

impl TemplateChecker<'_> {
    /// The place of the first `word` from `offset` on.
    fn span(&self, offset: usize, word: &str) -> Range<usize> {
        let found = self.text.get(offset..).and_then(|rest| rest.find(word));
        found.map_or(0..self.text.len(), |at| offset + at..offset + at + word.len())
    }

    fn error(&self, pos: Pos, word: &str, message: &str) -> TemplateError {
        TemplateError { message: message.to_owned(), span: self.span(pos.offset, word) }
    }

    fn require_known<'k>(
        &self,
        pos: Pos,
        kind: &str,
        name: &str,
        known: impl Iterator<Item = &'k str> + Clone,
    ) -> Result<(), TemplateError> {
        if known.clone().any(|known| known == name) {
            return Ok(());
        }
        let help = suggest::help(name, known).unwrap_or_default();
        Err(self.error(pos, name, &format!("unknown {kind} `{name}`; {help}")))
    }

    fn list(&mut self, list: &mut ListNode) -> Result<(), TemplateError> {
        let outer = self.variables.len();
        for node in &mut list.nodes {
            match node {
                Node::List(list) => self.list(list)?,
                Node::Action(action) => self.pipe(&mut action.pipe)?,
                Node::If(branch) => self.branch(branch, self.dot_is_root)?,
                Node::Range(branch) | Node::With(branch) => self.branch(branch, false)?,
                Node::Template(call) => return Err(self.error(call.pos, &call.name, NAMED_TEMPLATES)),
                _ => {}
            }
        }
        self.variables.truncate(outer);
        Ok(())
    }

    fn branch(&mut self, branch: &mut BranchNode, dot_is_root: bool) -> Result<(), TemplateError> {
        if self.depth == MAX_NESTING {
            let message = format!("blocks nest deeper than {MAX_NESTING} levels; simplify the template");
            return Err(self.error(branch.pos, "", &message));
        }
        self.depth += 1;
        let outer = self.variables.len();
        self.pipe(&mut branch.pipe)?;
        let outer_dot = std::mem::replace(&mut self.dot_is_root, dot_is_root);
        self.list(&mut branch.body)?;
        self.dot_is_root = outer_dot;
        if let Some(list) = &mut branch.else_body {
            self.list(list)?;
        }
        self.depth -= 1;
        self.variables.truncate(outer);
        Ok(())
    }

    fn pipe(&mut self, pipe: &mut PipeNode) -> Result<(), TemplateError> {
        for mut command in std::mem::take(&mut pipe.commands) {
            self.command(&mut command, !pipe.commands.is_empty())?;
            pipe.commands.extend([command, guard(pipe.pos, None)]);
        }
        if !pipe.is_assign {
            self.variables.extend(pipe.decl.iter().cloned());
        }
        Ok(())
    }

    fn command(&mut self, command: &mut CommandNode, is_piped: bool) -> Result<(), TemplateError> {
        match &command.args[..] {
            [Expr::Identifier(_, function), map, Expr::String(pos, label)]
                if function == "index" && self.path(map) == ["Labels"] =>
            {
                self.labels.push((label.to_string(), self.span(pos.offset, label)));
            }
            [Expr::Identifier(..), ..] => {}
            [_] if !is_piped => {}
            _ => {
                return Err(self.error(
                    command.pos,
                    "",
                    "expected a function; write it like `$value | humanize`",
                ));
            }
        }
        command.args.iter_mut().try_for_each(|arg| self.expr(arg))
    }

    fn expr(&mut self, expr: &mut Expr) -> Result<(), TemplateError> {
        let pos = match expr {
            Expr::Identifier(pos, name) => {
                return self.require_known(*pos, "function", name, functions::names());
            }
            Expr::Pipe(_, pipe) => return self.pipe(pipe),
            Expr::Chain(_, inner, _) => return self.expr(inner),
            Expr::Variable(pos, name, _) => {
                self.require_known(*pos, "variable", name, self.variables.iter().map(SmolStr::as_str))?;
                *pos
            }
            Expr::Field(pos, _) => *pos,
            _ => return Ok(()),
        };
        match self.path(expr)[..] {
            [] => {}
            [field @ ("ExternalLabels" | "ExternalURL"), ..] => {
                self.labels.push((field.replace("Ex", "$ex"), self.span(pos.offset, &field[1..])));
            }
            ["Labels", label] => {
                let span = self.span(pos.offset, &format!(".{label}"));
                self.labels.push((label.to_owned(), self.span(span.start, label)));
            }
            ["Labels", _, field, ..] | ["Value", field, ..] => {
                return Err(self.error(
                    pos,
                    field,
                    &format!("a label or value has no field `{field}`; remove it"),
                ));
            }
            [field, ..] => self.require_known(pos, "field", field, ["Labels", "Value"].into_iter())?,
        }
        let commands = vec![guard(pos, Some(expr.clone()))];
        *expr = Expr::Pipe(pos, PipeNode { pos, decl: Vec::new(), commands, is_assign: false });
        Ok(())
    }

    /// The fields that lead from the template's data to `expr`; empty if they are unknown.
    fn path<'e>(&self, expr: &'e Expr) -> Vec<&'e str> {
        let (first, rest) = match expr {
            Expr::Variable(_, name, fields) if name == "$labels" => (Some("Labels"), fields),
            Expr::Variable(_, name, fields) if name == "$value" => (Some("Value"), fields),
            Expr::Variable(_, name, fields) if name == "$externalLabels" => (Some("ExternalLabels"), fields),
            Expr::Variable(_, name, fields) if name == "$externalURL" => (Some("ExternalURL"), fields),
            Expr::Variable(_, name, fields) if name == "$" => (None, fields),
            Expr::Field(_, fields) if self.dot_is_root => (None, fields),
            _ => return Vec::new(),
        };
        first.into_iter().chain(rest.iter().map(SmolStr::as_str)).collect()
    }
}

/// A call of the guard with `argument`, or with the piped value.
fn guard(pos: Pos, argument: Option<Expr>) -> CommandNode {
    CommandNode {
        pos,
        args: [Expr::Identifier(pos, functions::GUARD.into())].into_iter().chain(argument).collect(),
    }
}
