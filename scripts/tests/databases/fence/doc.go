// Package fence tests 'fencepost lock --fence' with real programs, and the settings that carry its token.
package fence
