package setup

import (
	"strings"
	"testing"
)

func TestWantedLayout(t *testing.T) {
	for name, c := range map[string]struct {
		url, depotURL string
		was           urlLayout
		want          string // the depot's URL, or words of the error
	}{
		"default":              {url: "https://A.example/", want: "https://a.example:8444"},
		"IPv6":                 {url: "https://[::1]:8443", want: "https://[::1]:8444"},
		"follows a correction": {url: "https://b.example", was: urlLayout{"https://a.example", "https://a.example:8444"}, want: "https://b.example:8444"},
		"keeps a choice":       {url: "https://b.example", was: urlLayout{"https://a.example", "https://d.example"}, want: "https://d.example"},
		"no scheme":            {url: "a.example", want: "must be https://HOST"},
		"no port":              {url: "https://a.example:70000", want: "from 1 to 65535"},
		"syntax of nginx":      {url: "https://a.example", depotURL: "https://d;e", want: "not a host name"},
		"the depot's port":     {url: "https://a.example:8444", want: "both use port 8444"},
		"no name for nginx":    {url: "https://a.example", depotURL: "https://192.0.2.1", want: "both use port 443"},
	} {
		l, err := wantedLayout(Options{URL: c.url, DepotURL: c.depotURL}, c.was)
		if err == nil && l.depotURL != c.want || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: want %q, got %q, %v", name, c.want, l.depotURL, err)
		}
	}
}

func TestWithSettingKeepsOtherLines(t *testing.T) {
	got := withEnvFileValue("# ours\nURL=\"https://a\"\nMAX_GIB=50", "URL", "https://b")
	if want := "# ours\nMAX_GIB=50\nURL=https://b\n"; got != want {
		t.Errorf("got %q", got)
	}
}

func TestOnlyMissingModuleBlamesPackage(t *testing.T) {
	for refusal, missing := range map[string]bool{
		`[emerg] unknown directive "stream" in /etc/nginx/modules-enabled/90-fleet.conf:2`: true,
		`[emerg] "stream" directive is duplicate in /etc/nginx/nginx.conf:90`:              false,
		`[emerg] unknown directive "lisen" in /etc/nginx/sites-enabled/shop:2`:             false,
	} {
		if hint := nginxHint(refusal); (hint == installNginxHint) != missing {
			t.Errorf("%s: got %q", refusal, hint)
		}
	}
}

func TestMovedDepotKeepsFormerAddresses(t *testing.T) {
	for name, c := range map[string]struct{ settings, from, to, want string }{
		"new server":       {"", "", "https://a:8444", ""},
		"no move":          {"LISTEN=:9000", "https://a:8444", "https://a:8444", ""},
		"only a new name":  {"LISTEN=:8444", "https://a:8444", "https://d:8444", ""},
		"behind nginx":     {"", "https://a:8444", "https://d", ":8444"},
		"private address":  {"LISTEN=10.0.0.1:8444", "https://a:8444", "https://a:9000", "10.0.0.1:8444"},
		"second move":      {"LISTEN=:9000\n" + formerListen + "=:8444", "https://a:9000", "https://d", ":8444,:9000"},
		"repeated setup":   {formerListen + "=:8444", "https://d", "https://d", ":8444"},
		"back from nginx":  {"LISTEN=" + innerDepotAddr + "\n" + formerListen + "=:8444", "https://d", "https://a:8444", ""},
		"the plane's port": {formerListen + "=:443", "https://a:8444", "https://a:8444", ""},
	} {
		got := formerDepotAddrs(c.settings, urlLayout{"https://a", c.from}, urlLayout{"https://a", c.to})
		if strings.Join(got, ",") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
