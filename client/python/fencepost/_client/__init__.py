"""What the blocking API and the one for asyncio share: settings, the with block, and guarded writes."""
