package apidocs

// Conventions is the text that describes the rules common to all calls.
const Conventions = "A change has one of three outcomes. It is done; or it is refused, and nothing changed; or its outcome is unknown (504), and it may have happened. " +
	"A 503 means that this attempt changed nothing, so retry it. Followers forward to the leader; watches and stale reads are answered by the node asked. A node that can't reach the leader forwards requests through its peers, including watches and backups.\n\n" +
	"Paths that are not listed answer 404 not_found, methods that are not listed 405 method_not_allowed with Allow. HEAD works where GET does. " +
	"Unknown or repeated fields and parameters, numbers that are not whole, and bytes after the document answer 400 with the field. " +
	"So does a Connection header that names another header of the request, such as If-Match. " +
	"10000.0 and 1e4 are whole, and a byte order mark is skipped. In a body, plain digits in quotes count as a number, and [] counts as an empty map. An optional field that is null counts as left out, unless that would switch off a check: " +
	"guard, lease and if_version of a transaction, and cluster_id and member of a join, answer 400.\n\n" +
	"Names of leases and keys have 1 to 512 bytes of UTF-8 without control characters, no space at the beginning or end, and no empty, \".\" or \"..\" segment. " +
	"In paths they are percent-encoded, but \"/\" needs no encoding, and they are never cleaned or normalized: use Unicode NFC. Numbers are whole and below 2^53.\n\n" +
	"If the cluster has permissions, all calls but those about health and this document need a bearer token or a client certificate. The token can also be the password of basic authentication."
