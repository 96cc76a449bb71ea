package planeclient

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// maxTokenHeaderBytes limits wire.HeaderTokenEnds, in bytes.
const maxTokenHeaderBytes = 1 << 10

// expiringToken returns the token that wire.HeaderTokenEnds describes. Its name and scopes are safe to print in a command.
func expiringToken(h http.Header) (t wire.Token, found bool) {
	text := h.Get(wire.HeaderTokenEnds)
	if text == "" || len(text) > maxTokenHeaderBytes || json.Unmarshal([]byte(text), &t) != nil {
		return t, false
	}
	malformed := func(word string) bool { return wire.CheckName(word) != nil }
	return t, !malformed(t.Name) && len(t.Scopes) > 0 && !slices.ContainsFunc(t.Scopes, malformed)
}

// TokenRenewalHint tells the owner of a job to run TokenRenewalCommand.
func TokenRenewalHint(t wire.Token) string {
	return "log in as yourself and create a new token for the job: " + TokenRenewalCommand(t)
}

// SuccessorTokenName returns the name of the token that TokenRenewalCommand makes.
func SuccessorTokenName(t wire.Token) string {
	stem := regexp.MustCompile(`-[0-9]{8}$`).ReplaceAllString(t.Name, "")
	return fmt.Sprintf("%.54s-%s", stem, t.ExpiresAt.UTC().Format("20060102"))
}

// TokenRenewalCommand replaces a token by one with the same scopes and at least the same lifetime. The successor needs
// another name, because removing the old token would cancel its waiting orders.
func TokenRenewalCommand(t wire.Token) string {
	const day = 24 * time.Hour
	name := SuccessorTokenName(t)
	const minDays = 30 // a shorter lifetime would soon cause the next warning
	days := max(minDays, int(t.ExpiresAt.Sub(t.CreatedAt.Time).Round(day)/day))
	return printable.ShellCommand("fleet", "token", "add", name, "--scope", strings.Join(t.Scopes, ","),
		"--expires", fmt.Sprint(days, "d"), "--out", name+".token")
}
