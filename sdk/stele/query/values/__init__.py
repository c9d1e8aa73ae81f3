"""Values: their types, order, arithmetic and functions."""

from stele.format.deprecation import moved

moved(__name__, "stele.query.values.model", "stele.query.values.order")
