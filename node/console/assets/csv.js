// Lines of CSV, by the rule of stele/cells.py.

const BEGINS_FORMULA = /^[\p{White_Space}\x1c-\x1f]*[=+\-@]/u;
const PLAIN_NUMBER = /^[+-]?(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][+-]?[0-9]+)?$/;

// Null is an empty cell, and the empty text is "". A text that a spreadsheet would run gets a ' before it.
function csvCell(value) {
  if (value === null) return "";
  const text = BEGINS_FORMULA.test(value) && !PLAIN_NUMBER.test(value) ? `'${value}` : value;
  return /[",\r\n]|^$/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

export const csvLine = (texts) => `${texts.map(csvCell).join()}\n`;
