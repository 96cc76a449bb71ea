package hostshutdown

import (
	"strconv"
	"strings"
	"testing"
)

func holdersIn(list string) string {
	return system{commandOutput: func(...string) string { return list }}.describeInhibitors()
}

func TestOnlyLocksThatBlockShutdownInhibit(t *testing.T) {
	for _, c := range []struct{ list, want string }{
		{``, ``},
		{`a(ssssuu) 0`, ``},
		{`a(ssssuu) 1 "shutdown" "apt" "upgrading" "block" 0 7`, `"apt" (process 7, "upgrading")`},
		{`a(ssssuu) 1 "sleep:shutdown" "till" "Ren\303\251\'s \"sale\"" "block-weak" 1000 8`, `"till" (process 8, "René's \"sale\"")`},
		{`a(ssssuu) 2 "shutdown" "upgrades" "stopping" "delay" 0 7 "sleep:idle" "player" "shutdown" "block" 0 8`, ``},
		{`a(ssssuu) 2 "shutdown" "b" "" "block" 0 7 "shutdown" "a" "" "block" 0 8`, `"a" (process 8, ""), "b" (process 7, "")`},
	} {
		if got := holdersIn(c.list); got != c.want {
			t.Errorf("%s: got %s, want %s", c.list, got, c.want)
		}
	}
}

func FuzzInhibitorsAreShortAndPrintable(f *testing.F) {
	f.Add(`"shutdown" "\033[2J" "a\nb` + "\x1b" + `" "block" 0 7`)
	f.Add(strings.Repeat(`"shutdown" "`+strings.Repeat("a", 999)+`" "" "block" 0 7 `, 200))
	f.Fuzz(func(t *testing.T, list string) {
		got := holdersIn(list)
		if len(got) > 16<<10 || strings.ContainsFunc(got, func(c rune) bool { return !strconv.IsPrint(c) }) {
			t.Errorf("got %q", got)
		}
	})
}
