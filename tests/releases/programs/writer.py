"""Write and verify until standard input ends, and print each acknowledged write.

Arguments: a policy file, and the nodes' URLs. STELE_CA_FILE and STELE_TOKEN_FILE apply.
"""

import json
import os
import random
import select
import ssl
import sys
from pathlib import Path

from stele.client import BlockingClient, TrustPolicy

WRITES_MAX = 1_000_000

rng = random.Random(1)
options = {"trust": TrustPolicy.parse(Path(sys.argv[1]).read_text())}
if "STELE_CA_FILE" in os.environ:
    options["tls"] = ssl.create_default_context(cafile=os.environ["STELE_CA_FILE"])
    options["token"] = Path(os.environ["STELE_TOKEN_FILE"]).read_text()
with BlockingClient(sys.argv[2:], **options) as client:
    ledger = client.ledger("books")
    for number in range(WRITES_MAX):
        if select.select([sys.stdin], [], [], 0)[0]:
            break
        key = f"k{rng.randrange(16)}"
        ledger.put("cars", key, {"n": number})
        print(json.dumps([key, number]), flush=True)
        if number % 4 == 0:
            assert ledger.get("cars", key).data == {"n": number}
