"""Choose indexes, joins and sorts, and assemble a statement from the parts of `execute`."""
