// Package fence tests 'fencepost lock --fence-login' and '--fence' with real programs, and the settings that carry the token.
package fence
