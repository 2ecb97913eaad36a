"""Finds how the numbers in a structure depend on some lengths, from the structures at a few points.

Sizes are sums of products of lengths, so an integer must be a polynomial with integer coefficients. That rules out
rounded quotients, which a few points could otherwise fit by chance.
"""

import itertools
import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

Point = tuple[int, ...]
"""The value of each length."""
Basis = tuple[tuple[int, ...], ...]
"""Monomials, each as the exponent of every length."""

TOLERANCE = 1e-9  # A floating-point formula may have this relative error.


class NoFit(Exception):
    """The structures differ in a way that no formula of the lengths describes."""


def linear_basis(lengths: int) -> Basis:
    return tuple(powers for powers in full_basis(lengths) if sum(powers) <= 1)


def multilinear_basis(lengths: int) -> Basis:
    return tuple(powers for powers in full_basis(lengths) if max(powers, default=0) <= 1)


def full_basis(lengths: int) -> Basis:
    """Returns the monomials up to those of the size of attention's scores, batch * length * length."""
    return tuple(powers for powers in itertools.product(range(3), repeat=lengths) if sum(powers) <= 3)


def _monomials(basis: Basis, point: Point) -> list[int]:
    return [math.prod(map(pow, point, powers)) for powers in basis]


@dataclass(frozen=True)
class Formula:
    """A polynomial in the lengths, or the reciprocal of one, such as the factor of a mean."""

    basis: Basis
    coefficients: tuple[int, ...] | tuple[float, ...]
    is_reciprocal: bool = False

    def at(self, point: Point) -> Any:
        value = sum(c * monomial for c, monomial in zip(self.coefficients, _monomials(self.basis, point)))
        if self.is_reciprocal:
            return 1 / value if value else math.inf
        return value


@dataclass(frozen=True)
class _Varying:
    """A tuple or a list that has formulas among its items, or deeper."""

    kind: Any
    items: tuple[Any, ...]


def items_of(template: Any) -> Sequence[Any]:
    """Returns the templates of a tuple's or a list's items."""
    items: Sequence[Any] = template.items if type(template) is _Varying else template
    return items


def instance(template: Any, point: Point) -> Any:
    """Returns the structure that a template gives at a point."""
    # Equal parts of a template are one object, so each is filled once and cached by its ID.
    values: dict[int, Any] = {}

    def fill(part: Any) -> Any:
        if type(part) not in (Formula, _Varying):
            return part
        if id(part) not in values:
            values[id(part)] = part.at(point) if type(part) is Formula else _build(part.kind, map(fill, part.items))
        return values[id(part)]

    return fill(template)


def _build(kind: Any, items: Iterable[Any]) -> Any:
    return kind._make(items) if hasattr(kind, "_make") else kind(items)


class Fit:
    """Fits formulas to the numbers of structures that were observed at the same points.

    It uses more points than a formula has coefficients, so that a wrong formula is likely to miss one.
    """

    def __init__(self, basis: Basis, candidates: Iterable[Point], required: int = 0) -> None:
        """Chooses the points from the candidates, in their order, or raises NoFit if they do not suffice.

        It takes at least the required number, and then as many as determine the coefficients, with one to spare.
        """
        self.points: list[Point] = []
        self._basis = basis
        # Gauss-Jordan elimination makes each row a unit vector, followed by the weights of the points that give it.
        self._rows: dict[int, list[Fraction]] = {}
        # This has the positions in self.points of the points that determine the coefficients.
        self._solving: list[int] = []
        for point in candidates:
            is_independent = self._eliminate(point)
            has_spare = len(self.points) > len(self._solving) - is_independent
            if is_independent or not has_spare or len(self.points) < required:
                self.points.append(point)
            if len(self._rows) == len(basis) < len(self.points) and len(self.points) >= required:
                break
        else:
            raise NoFit
        self._formulas: dict[tuple[Any, ...], Formula] = {}

    def template(self, structures: Sequence[Any]) -> Any:
        """Returns a structure with formulas in place of the numbers that differ, given one for each of self.points."""
        first, kind = structures[0], type(structures[0])
        if any(type(other) is not kind for other in structures):
            raise NoFit
        if all(other == first for other in structures[1:]) or kind is float and all(map(math.isnan, structures)):
            return first
        if kind in (int, float):
            key = kind, *structures
            if key not in self._formulas:
                self._formulas[key] = self._integers(structures) if kind is int else self._floats(structures)
            return self._formulas[key]
        if not isinstance(first, (tuple, list)) or any(len(other) != len(first) for other in structures):
            raise NoFit
        return _Varying(kind, tuple(self.template(items) for items in zip(*structures)))

    def _eliminate(self, point: Point) -> bool:
        """Adds a point's row to the system, and reports whether it was independent of the others."""
        size = len(self._basis)
        weights = (int(i == len(self._solving)) for i in range(size))
        row = [Fraction(x) for x in (*_monomials(self._basis, point), *weights)]
        for column, other in self._rows.items():
            row = _subtract(row, other, row[column])
        pivot = next((column for column in range(size) if row[column]), None)
        if pivot is None:
            return False
        row = [x / row[pivot] for x in row]
        self._rows = {column: _subtract(other, row, other[pivot]) for column, other in self._rows.items()}
        self._rows[pivot] = row
        self._solving.append(len(self.points))
        return True

    def _solve(self, values: Sequence[Any]) -> list[Fraction]:
        size = len(self._basis)
        known = [Fraction(values[position]) for position in self._solving]
        return [sum(map(Fraction.__mul__, self._rows[column][size:], known), Fraction()) for column in range(size)]

    def _integers(self, values: Sequence[int]) -> Formula:
        formula = Formula(self._basis, tuple(map(int, self._solve(values))))
        if any(formula.at(point) != value for point, value in zip(self.points, values)):
            raise NoFit
        return formula

    def _floats(self, values: Sequence[float]) -> Formula:
        if not all(map(math.isfinite, values)):
            raise NoFit
        for is_reciprocal in (False, True) if all(values) else (False,):
            fitted = [1 / Fraction(value) for value in values] if is_reciprocal else values
            formula = Formula(self._basis, tuple(map(float, self._solve(fitted))), is_reciprocal)
            if all(math.isclose(formula.at(p), value, rel_tol=TOLERANCE) for p, value in zip(self.points, values)):
                return formula
        raise NoFit


def _subtract(row: Sequence[Fraction], other: Sequence[Fraction], factor: Fraction) -> list[Fraction]:
    return [x - factor * y for x, y in zip(row, other)]
