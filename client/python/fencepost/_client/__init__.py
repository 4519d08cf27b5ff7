"""The code that the blocking API and the asyncio API share: settings, the `with` block, and guarded writes."""
