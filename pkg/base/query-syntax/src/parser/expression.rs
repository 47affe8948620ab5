//! Expressions over the fields of one span, by precedence climbing.

use patterns::{Budget, QueryPattern};

use super::{MAX_DEPTH, MAX_PATTERNS, Parsed, Parser, negate};
use crate::arithmetic::fold_constants;
use crate::ast::{BinaryOperator, Expr, UnaryOperator};
use crate::error::Mistake;
use crate::lexer::Token;
use crate::validate::{Operand, ValueType, check_binary, check_unary};
use crate::value::Value;

/// How tightly operators bind. `&&` and `||` are equal.
const LOGICAL: u8 = 1;
const COMPARISON: u8 = 2;
const SUM: u8 = 3;
const PRODUCT: u8 = 4;
const POWER: u8 = 5;

/// The operators with their symbols, and how tightly they bind.
const OPERATORS: [(BinaryOperator, &str, u8); 16] = [
    (BinaryOperator::And, "&&", LOGICAL),
    (BinaryOperator::Or, "||", LOGICAL),
    (BinaryOperator::Equal, "=", COMPARISON),
    (BinaryOperator::NotEqual, "!=", COMPARISON),
    (BinaryOperator::Less, "<", COMPARISON),
    (BinaryOperator::LessOrEqual, "<=", COMPARISON),
    (BinaryOperator::Greater, ">", COMPARISON),
    (BinaryOperator::GreaterOrEqual, ">=", COMPARISON),
    (BinaryOperator::Matches, "=~", COMPARISON),
    (BinaryOperator::NotMatches, "!~", COMPARISON),
    (BinaryOperator::Add, "+", SUM),
    (BinaryOperator::Subtract, "-", SUM),
    (BinaryOperator::Multiply, "*", PRODUCT),
    (BinaryOperator::Divide, "/", PRODUCT),
    (BinaryOperator::Modulo, "%", PRODUCT),
    (BinaryOperator::Power, "^", POWER),
];

impl BinaryOperator {
    /// Returns how tightly the operator binds.
    pub(crate) fn precedence(self) -> u8 {
        let found = OPERATORS.iter().find(|(known, ..)| *known == self);
        found.map_or(0, |(.., precedence)| *precedence)
    }

    /// Returns the symbol in a query.
    pub(crate) fn symbol(self) -> &'static str {
        let found = OPERATORS.iter().find(|(known, ..)| *known == self);
        found.map_or("", |(_, symbol, _)| symbol)
    }

    /// Returns the operator with a symbol.
    pub(super) fn from_symbol(symbol: &str) -> Option<Self> {
        let found = OPERATORS.iter().find(|(_, known, _)| *known == symbol);
        found.map(|(operator, ..)| *operator)
    }

    /// Returns the precedence from which operators belong to its right operand. Only `^` is
    /// right-associative.
    pub(super) fn right_precedence(self) -> u8 {
        (self.precedence() + 1).min(POWER)
    }
}

impl<'a> Parser<'a> {
    /// Parses `{ ... }`.
    pub(super) fn filter(&mut self) -> Parsed<Expr> {
        self.expect("{")?;
        if self.take("}")? {
            return Ok(Expr::Literal(Value::Bool(true)));
        }
        let condition = self.expression()?;
        if !self.take("}")? {
            return Err(self.expected("`}` or an operator such as `=` or `&&`"));
        }
        condition.check_condition()?;
        Ok(condition.expr)
    }

    /// Parses an expression.
    pub(super) fn expression(&mut self) -> Parsed<Operand<'a>> {
        self.operators(LOGICAL)
    }

    /// Parses a number or a duration, or a calculation with them such as `2 * 50ms`.
    pub(super) fn calculated_number(&mut self) -> Parsed<Value> {
        let operand = self.operators(SUM)?;
        match fold_constants(&operand.expr) {
            value if value.as_number().is_some_and(f64::is_finite) => Ok(value),
            _ => Err(Mistake::new(
                operand.offset,
                "expected a number or a duration",
            )),
        }
    }

    /// Returns the next operator of an expression.
    pub(super) fn operator(&self) -> Parsed<Option<BinaryOperator>> {
        match self.next.token {
            Token::Symbol("==") => Err(self.expected("`=`")),
            Token::Symbol(symbol) => Ok(BinaryOperator::from_symbol(symbol)),
            _ => Ok(None),
        }
    }

    /// Parses an expression of operators that bind at least so tightly.
    fn operators(&mut self, minimum: u8) -> Parsed<Operand<'a>> {
        self.enter()?;
        let mut left = self.operand()?;
        while let Some(operator) = self.operator()?
            && operator.precedence() >= minimum
        {
            left = match operator {
                BinaryOperator::And | BinaryOperator::Or => self.conditions(left, operator)?,

                _ => {
                    self.advance()?;
                    let right = self.operators(operator.right_precedence())?;
                    self.binary(operator, left, right)?
                }
            };
        }
        self.leave();
        Ok(left)
    }

    /// Parses the rest of `a && b && ...` or `a || b || ...`.
    ///
    /// The order does not matter within such a chain, so a balanced tree keeps thousands of
    /// conditions within the limit of levels.
    fn conditions(&mut self, first: Operand<'a>, operator: BinaryOperator) -> Parsed<Operand<'a>> {
        let mut operands = vec![first];
        while self.take(operator.symbol())? {
            operands.push(self.operators(COMPARISON)?);
        }
        while operands.len() > 1 {
            let mut rest = operands.into_iter();
            operands = Vec::with_capacity(rest.len().div_ceil(2));
            while let Some(left) = rest.next() {
                operands.push(match rest.next() {
                    Some(right) => self.binary(operator, left, right)?,
                    None => left,
                });
            }
        }
        operands.pop().ok_or_else(|| self.expected("a condition"))
    }

    fn operand(&mut self) -> Parsed<Operand<'a>> {
        let offset = self.next.range.start;
        if self.take("!")? {
            // This recursion bypasses `operators`, so a long chain of `!` needs its own check of the depth.
            self.enter()?;
            let operand = self.operand()?;
            self.leave();
            return self.unary(UnaryOperator::Not, operand, offset);
        }
        if self.take("-")? {
            // Only `^` binds more tightly than a sign: `-2 ^ 2` is -4.
            let operand = self.operators(POWER)?;
            return self.unary(UnaryOperator::Negate, operand, offset);
        }
        if self.take("(")? {
            let inner = self.expression()?;
            if !self.take(")")? {
                return Err(self.expected("`)` or an operator such as `=` or `&&`"));
            }
            return Ok(Operand {
                offset,
                text: self.text_since(offset),
                ..inner
            });
        }
        let (value_type, expr) = if let Some(value) = self.constant()? {
            (ValueType::of_value(&value), Expr::Literal(value))
        } else if matches!(self.next.token, Token::Attribute(_) | Token::Word(_)) {
            let attribute = self.attribute()?;
            (
                ValueType::of_field(&attribute.field),
                Expr::Attribute(attribute),
            )
        } else {
            return Err(self.expected("a field or a value"));
        };
        Ok(Operand {
            value_type,
            has_field: matches!(expr, Expr::Attribute(_)),
            expr,
            height: 1,
            text: self.text_since(offset),
            offset,
        })
    }

    fn text_since(&self, offset: usize) -> &'a str {
        self.lexer.slice(offset..self.last_end)
    }

    fn unary(
        &mut self,
        operator: UnaryOperator,
        operand: Operand<'a>,
        offset: usize,
    ) -> Parsed<Operand<'a>> {
        let value_type = check_unary(operator, &operand)?;
        let height = self.height(operand.height)?;
        let expr = match &operand.expr {
            Expr::Literal(value)
                if operator == UnaryOperator::Negate
                    && let Some(value) = negate(value) =>
            {
                Expr::Literal(value)
            }
            _ => Expr::Unary {
                operator,
                operand: Box::new(operand.expr),
            },
        };
        let text = self.text_since(offset);
        Ok(Operand {
            expr,
            value_type,
            has_field: operand.has_field,
            height,
            text,
            offset,
        })
    }

    fn binary(
        &mut self,
        operator: BinaryOperator,
        left: Operand<'a>,
        right: Operand<'a>,
    ) -> Parsed<Operand<'a>> {
        if operator.is_match() {
            self.patterns += 1;
            if self.patterns > MAX_PATTERNS {
                let message = format!("the query has more than {MAX_PATTERNS} regular expressions");
                return Err(Mistake::new(right.offset, message));
            }
        }
        let value_type = check_binary(operator, &left, &right)?;
        if operator.is_match()
            && let Expr::Literal(Value::String(text)) = &right.expr
        {
            QueryPattern::parse(
                text,
                self.pattern_budget
                    .as_mut()
                    .unwrap_or(&mut Budget::default()),
            )
            .map_err(|error| Mistake::new(right.offset, format!("this {error}")))?;
        }
        Ok(Operand {
            value_type,
            has_field: left.has_field || right.has_field,
            height: self.height(left.height.max(right.height))?,
            text: self
                .lexer
                .slice(left.offset..right.offset + right.text.len()),
            offset: left.offset,
            expr: Expr::Binary {
                operator,
                left: Box::new(left.expr),
                right: Box::new(right.expr),
            },
        })
    }

    /// Returns the height of an expression whose operands have this height.
    fn height(&self, operands: usize) -> Parsed<usize> {
        // `enter` does not cover this: a loop parses `a + b + c + ...`, but each operator adds a level to the tree.
        if operands >= MAX_DEPTH {
            return Err(self.error(format!("the expression has more than {MAX_DEPTH} levels")));
        }
        Ok(operands + 1)
    }
}
