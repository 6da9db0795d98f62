"""Owns Boats: copies the crew to the status, holds a finalizer, and notes every event in a file."""
import itertools
import kopf

@kopf.on.startup()
async def configure(settings, **_):
    # The default pauses between retries grow to minutes.
    settings.networking.error_backoffs = itertools.repeat(0.5)

@kopf.on.event("boats")
async def note(type, name, meta, spec, **_):
    with open("kopf.events", "a") as file:
        print(name, type or "LISTED", meta["resourceVersion"], spec["crew"], file=file)

@kopf.on.create("boats")
@kopf.on.update("boats")
async def reconcile(spec, patch, **_):
    patch.status["python"] = spec["crew"]

@kopf.on.delete("boats")
async def release(**_):
    pass
