package relay

import (
	"testing"
	"time"
)

func TestWhenGatewayAsksSudoAgain(t *testing.T) {
	for name, c := range map[string]struct {
		age     time.Duration
		version string
		asks    int
	}{
		"a fresh answer":        {age: time.Second},
		"a minute old":          {age: time.Minute, asks: 1},
		"the clock is set back": {age: -time.Hour, asks: 1},
		"the rules are changed": {age: time.Second, version: "new", asks: 1},
	} {
		asked := 0
		check := &sudoCheck{askedAt: time.Now().Add(-c.age), rulesVersion: func() string { return c.version }, askSudo: func() bool {
			asked++
			return false
		}}
		if check.isStillRefused() || asked > 0 {
			t.Errorf("%s: an unused stream has asked sudo", name)
		}
		if allowed := check.allows(); allowed != (c.asks == 0) || check.isStillRefused() == allowed || asked != c.asks {
			t.Errorf("%s: allowed is %v after %d questions", name, allowed, asked)
		}
	}
}

func TestWhichAccountsHaveEnded(t *testing.T) {
	const usual = "mo:hash:1:0:99999:7:::\n"
	for name, c := range map[string]struct {
		atLogin, current string
		holds            bool
	}{
		"unchanged":             {usual, usual, true},
		"a new password":        {usual, "mo:other:2:0:99999:7:::\n", true},
		"locked":                {usual, "mo:!hash:1:0:99999:7:::\n", false},
		"locked from the start": {"mo:!:1::::::\n", "mo:!:1::::::\n", true},
		"expired":               {usual, "mo:hash:1:0:99999:7::1:\n", false},
		"expires later":         {usual, "mo:hash:1:0:99999:7::999999:\n", true},
		"another account":       {usual, "moe:!:1:::::1:\n" + usual, true},
		"not local":             {"", "", true},
	} {
		if got := isAccountStillValid(parseShadow([]byte(c.atLogin), "mo"), parseShadow([]byte(c.current), "mo"), time.Now()); got != c.holds {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
