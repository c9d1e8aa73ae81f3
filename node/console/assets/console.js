// The script of all pages. Each part does nothing on a page that lacks its elements.

import { watchBadges } from "./badges.js";
import { checkBlock, checkJournal } from "./block.js";
import { checkDocument } from "./document.js";
import { checkHistory } from "./history.js";
import { checkQuery } from "./query.js";
import { continueSearch, keepFresh } from "./refresh.js";
import { followShortcut } from "./shortcuts.js";
import { keepDraft, skipSignIn } from "./signing-in.js";
import { showTrust } from "./trust-form.js";

document.addEventListener("keydown", followShortcut);
skipSignIn();
keepFresh();
continueSearch();
showTrust();
watchBadges({ journal: checkJournal, block: checkBlock, history: checkHistory, query: checkQuery, expected: checkDocument });
keepDraft();

// `stele console` serves the pages below a secret path, and does not serve the API.
if (!location.pathname.startsWith("/console")) document.querySelector('header a[href="/docs"]').remove();
