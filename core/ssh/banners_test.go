package ssh

import (
	"io"
	"strings"
	"testing"

	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/plugins/sdk/sshlogin"
)

func TestWhoSeesBannerOfSlowLogin(t *testing.T) {
	const legal, url = "Authorized use only", "Visit https://login.invalid"
	for _, tt := range []struct {
		name         string
		show         sshconfig.BannerPolicy
		text         string
		failed, want bool
	}{
		{"terminal", sshconfig.BannersIfSlow, legal, false, true},
		{"-q", sshconfig.BannersIfSlowWithURL, legal, false, false},
		{"-q with a URL", sshconfig.BannersIfSlowWithURL, url, false, true},
		{"-q and failure", sshconfig.BannersIfSlowWithURL, legal, true, true},
		{"cron", sshconfig.BannersIfFailed, url, false, false},
		{"cron and failure", sshconfig.BannersIfFailed, legal, true, true},
		{"optional", sshconfig.BannersNever, url, true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var out strings.Builder
			filter := &bannerFilter{out: &out, policy: tt.show}
			io.WriteString(filter, "message from a proxy command\n")

			banner := sshlogin.Banner{Server: "web", Show: DialParams{BannerOutput: filter}.showBanner}
			banner.Add(tt.text)
			banner.End(true) // releases the text, as a stall does
			filter.showHeldIfFailed(tt.failed)

			if got := out.String(); strings.Contains(got, tt.text) != tt.want || !strings.Contains(got, "proxy command") {
				t.Errorf("got %q, want the proxy command's line, and banner = %v", got, tt.want)
			}
		})
	}
}
