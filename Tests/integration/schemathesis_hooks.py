"""Loaded by schemathesis: keeps generated requests from making the controller connect to anything but the test's own port."""

import itertools
import os
import re

import schemathesis

ADDRESS = os.environ["RANGEKEEPER_OWN_ADDRESS"]
KEYS = itertools.count(1_000_000)


def confined(value, address):
    """Keeps the type, so that a valid request stays valid, and an invalid one invalid."""
    if isinstance(value, list):
        return [confined(element, address) for element in value]
    return address if isinstance(value, str) else value


@schemathesis.hook
def before_call(context, case, kwargs):
    # Generated requests share a few keys, and a reused key is refused before an oversized argument is noticed.
    # Other requests stay untouched, because a changed case gets back the headers that it was meant to lack.
    is_large = isinstance(case.body, dict) and any(len(str(value)) >= 32 for value in case.body.values())
    if is_large and case.headers and re.fullmatch(r"\w{1,32}", str(case.headers.get("Idempotency-Key", "")), re.ASCII):
        case.headers["Idempotency-Key"] = str(next(KEYS))
    for name, value in case.body.items() if isinstance(case.body, dict) else ():
        if re.search("endpoint|url", name, re.IGNORECASE):
            case.body[name] = confined(value, f"http://{ADDRESS}")
        elif re.search("address|host", name, re.IGNORECASE):
            case.body[name] = confined(value, ADDRESS)
