package agentpath

import "testing"

func TestSurveyFindsInstallationOfHost(t *testing.T) {
	const a, b = "/h/fleet-agent/aaaaaaaaaaaaaaaa", "/h/fleet-agent/bbbbbbbbbbbbbbbb"
	me := Host{"cccccccccccccccc", "box"}
	sameName := Host{"aaaaaaaaaaaaaaaa", "box"}
	for name, x := range map[string]struct {
		survey            Survey
		linked, own, runs string
	}{
		"new ID in a shared home":       {Survey{{Data: a, Last: sameName, Network: true}, {Data: b}}, "", a, a},
		"adopted before":                {Survey{{Data: a, Last: sameName}, {Data: b, Last: me}}, "", b, b},
		"another host of the same name": {Survey{{Data: a, Last: sameName, Elsewhere: true}}, a, "", ""},
		"lock from before a crash":      {Survey{{Data: a, Last: me, Elsewhere: true}}, "", a, a},
		"two hosts of the same name":    {Survey{{Data: a, Last: sameName}, {Data: b, Last: sameName}}, "", "", ""},
		"old agent runs here":           {Survey{{Data: a, Here: true}}, "", a, a},
		"old agent has strayed on NFS":  {Survey{{Data: a, Here: true, Network: true}}, "", "", ""},
		"new ID and name":               {Survey{{Data: a}}, "", "", a},
		"new ID and name, linked":       {Survey{{Data: a}}, a, a, a},
		"the other host is off":         {Survey{{Data: a, Shared: true}}, a, "", ""},
	} {
		if own, runs := x.survey.Own(me, x.linked), x.survey.Runs(me); own != x.own || runs != x.runs {
			t.Errorf("%s: own %q and runs %q, want %q and %q", name, own, runs, x.own, x.runs)
		}
	}
}

func FuzzParseSurvey(f *testing.F) {
	f.Add("/h/fleet-agent/local\x00local\x00box\x00shared locked\x00/etc\x00\x00\x00\x00")
	f.Fuzz(func(t *testing.T, out string) {
		for _, c := range ParseSurvey(out) {
			if !PerHost(c.Data) || c.Here && c.Elsewhere {
				t.Errorf("accepted %+v", c)
			}
		}
	})
}
