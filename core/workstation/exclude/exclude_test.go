package exclude

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestCheck(t *testing.T) {
	app := []Source{Fetched("/srv/app/", "")}
	contents := []Source{Copied(Contents, "/srv/app/.", "")}
	relativeContents := []Source{Copied(Contents, "app/.", "")}
	project := []Source{Copied(Contents, ".", "/app")}
	home := []Source{Copied(NoName, "~", "")}
	workDir := []Source{Fetched(".", "/srv/app")}
	two := []Source{Fetched("/srv/app", ""), Fetched("/srv/app.key", "")}

	for _, c := range []struct {
		pattern string
		sources []Source
		meant   string // empty if the pattern is accepted
		file    string // what the accepted or suggested pattern must match
	}{
		{".env", app, "", "app/.env"},
		{"app/.env", app, "", "app/.env"},
		{"/a*/.env", app, "", "app/.env"},
		{"/.env", app, "/app/.env", "app/.env"},
		{"./.env", app, "/app/.env", "app/.env"},
		{"./app/.env", app, "/app/.env", "app/.env"},
		{"/srv/app/keys/", app, "/app/keys/", "app/keys"},
		{"srv/app/keys", app, "/app/keys", "app/keys"},
		{"/srv/*/keys", app, "/app/keys", "app/keys"},
		{"conf//keys", app, "conf/keys", "app/conf/keys"},
		{"keys/.", app, "keys", "app/keys"},
		{"old/../keys", app, "keys", "app/keys"},
		{"/data/old", []Source{Fetched("/data", "")}, "", "data/old"},
		{"/app/app/keys", []Source{Fetched("/app/app", "")}, "/app/keys", "app/keys"},
		{"/home/ann/app/keys", []Source{Fetched("app", "")}, "/app/keys", "app/keys"},
		{"/.env", []Source{Fetched("/srv/a[1]", "")}, "/a?1]/.env", "a[1]/.env"},

		{"/.env", contents, "", ".env"},
		{"./.env", contents, "/.env", ".env"},
		{"/srv/app/keys", contents, "/keys", "keys"},
		{"app", relativeContents, "", "app"},
		{"/app/cache", relativeContents, "", "app/cache"},
		{"app/cache", relativeContents, "/cache", "cache"},
		{"app/secrets", project, "", "app/secrets"},
		{"/app/secrets", project, "", "app/secrets"},

		{"/.ssh", home, ".ssh", "ann/.ssh"},
		{"~/.ssh", home, ".ssh", "ann/.ssh"},
		{"/app/.env", workDir, "", "app/.env"},
		{"/.env", workDir, "/*/.env", "app/.env"},
		{"/config/.env", workDir, "config/.env", "app/config/.env"},
		{"/v2/cache", workDir, "v2/cache", "v2/cache"}, // /srv/app is a link to v2
		{"/app/.env", []Source{Fetched(".", "/app")}, "", "app/.env"},
		{"app/.env", []Source{Fetched(".", "/app")}, "", "app/.env"},
		{"/srv/app/keys", workDir, "/*/keys", "app/keys"},

		{"/app/keys", two, "", "app/keys"},
		{"/.env", two, ".env", "app/.env"},
		{"/srv/app.key", two, "/app.key", "app.key"},
	} {
		t.Run(c.sources[0].Paths[0]+" "+c.pattern, func(t *testing.T) {
			right, got := c.pattern, ""
			if err := Check([]string{c.pattern}, c.sources); err != nil {
				got = strings.Trim(strings.TrimPrefix(fault.Of(err).Hint, "use --exclude "), "'")
				right = got
			}
			if got != c.meant {
				t.Fatalf("got the suggestion %q, want %q", got, c.meant)
			}
			if err := Check([]string{right}, c.sources); err != nil || !(wire.Excludes{right}).Match(c.file, true) {
				t.Errorf("%q is refused or does not match %s: %v", right, c.file, err)
			}
		})
	}
}

func FuzzCheck(f *testing.F) {
	f.Add("/srv/app/../keys/", "/srv/app")
	f.Add("/.", "..")
	f.Add("./", "/")
	f.Fuzz(func(t *testing.T, pattern, source string) {
		if err := Check([]string{pattern}, []Source{Fetched(source, "")}); err != nil && fault.Of(err).ExitStatus != fault.Usage {
			t.Errorf("got %v, want a usage error", err)
		}
	})
}
