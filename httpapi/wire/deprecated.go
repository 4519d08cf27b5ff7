package wire

// WatchRefusal is the former name and value of WatchRefused. Nodes accept both.
//
// Deprecated: Use [WatchRefused].
const WatchRefusal = "refusal"

// CanonicalWatchKind replaces a deprecated value of a watch's "kind" by the current one.
func CanonicalWatchKind(kind string) string {
	if kind == WatchRefusal {
		return WatchRefused
	}
	return kind
}
