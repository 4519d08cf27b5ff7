package main

import (
	"fmt"
	"regexp"
	"strings"
)

// checkAuthToken refuses a token that can't be sent, and says why without printing it.
func (e *environment) checkAuthToken() error {
	var why string
	switch token := e.authToken; {
	case !strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }):
		return nil
	case strings.TrimSpace(token) == "":
		why = "has only white space"
	case strings.HasPrefix(strings.ToLower(token), "bearer "):
		why = `begins with "Bearer": give the token alone`
	case strings.ContainsAny(token, "\r\n"):
		why = "has several lines: give the token alone"
	default:
		why = "has a space, or a character that is not visible ASCII: copy the token again"
	}
	return usageError(fmt.Errorf("%s %s", e.source("auth-token"), why))
}

// withoutSecrets hides credentials that an error quotes because they were typed in the wrong place:
// a token as 'auth add' makes them, what is attached to a misspelt --auth-token, and a URL's password.
func withoutSecrets(text string) string {
	secrets := regexp.MustCompile(`(fp_)[A-Z2-7]{26}|((?i:auth[-_]token)(?:=|:))[^\s"]+|([/"][^\s"/:@]*:)[^\s"/]+(@)`)
	return secrets.ReplaceAllString(text, "$1$2$3***$4")
}
