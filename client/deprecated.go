package client

// GuardLatest is the former name of Latest.
//
// Deprecated: Use [Latest].
const GuardLatest = Latest

// GuardHeld is the former name of Held.
//
// Deprecated: Use [Held].
const GuardHeld = Held
