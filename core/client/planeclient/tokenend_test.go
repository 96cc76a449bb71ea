package planeclient

import (
	"net/http"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

const endedToken = `{"name":"cron-20260101","scopes":["read","rotate"],"created_at":"2026-01-01T00:00:00Z","expires_at":"2026-04-01T00:00:00Z"}`

func TestHintForExpiredTokenRepeatsScopes(t *testing.T) {
	answer := &http.Response{StatusCode: http.StatusUnauthorized, Header: http.Header{wire.HeaderTokenEnds: {endedToken}}}
	f := fault.Of((&Client{isAutomationToken: true}).refusalError(answer, wire.ErrorDetail{Code: wire.CodeUnauthorized}))
	if f.Code != wire.CodeLoginRequired || !strings.Contains(f.Hint, "fleet token add cron-20260401 --scope read,rotate --expires 90d ") {
		t.Errorf("got %s with the hint %q", f.Code, f.Hint)
	}
}

func FuzzExpiringToken(f *testing.F) {
	f.Add(endedToken)
	f.Add(`{"name":"a;b","scopes":["read"]}`)
	f.Add(`{"name":"a","scopes":["$(b)"]}`)
	f.Fuzz(func(t *testing.T, text string) {
		token, found := expiringToken(http.Header{wire.HeaderTokenEnds: {text}})
		if hint := TokenRenewalHint(token); found && strings.ContainsAny(hint, ";$`&|<>\n\x1b") {
			t.Errorf("the hint is %q", hint)
		}
	})
}
