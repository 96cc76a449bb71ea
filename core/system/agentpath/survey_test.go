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
		"new ID in a shared home":       {Survey{{DataDir: a, LastHost: sameName, OnNetworkFS: true}, {DataDir: b}}, "", a, a},
		"adopted before":                {Survey{{DataDir: a, LastHost: sameName}, {DataDir: b, LastHost: me}}, "", b, b},
		"another host of the same name": {Survey{{DataDir: a, LastHost: sameName, RunsElsewhere: true}}, a, "", ""},
		"lock from before a crash":      {Survey{{DataDir: a, LastHost: me, RunsElsewhere: true}}, "", a, a},
		"two hosts of the same name":    {Survey{{DataDir: a, LastHost: sameName}, {DataDir: b, LastHost: sameName}}, "", "", ""},
		"old agent runs here":           {Survey{{DataDir: a, RunsHere: true}}, "", a, a},
		"old agent has strayed on NFS":  {Survey{{DataDir: a, RunsHere: true, OnNetworkFS: true}}, "", "", ""},
		"new ID and name":               {Survey{{DataDir: a}}, "", "", a},
		"new ID and name, linked":       {Survey{{DataDir: a}}, a, a, a},
		"the other host is off":         {Survey{{DataDir: a, HasSharedHomeMarker: true}}, a, "", ""},
	} {
		if own, runs := x.survey.DataDirOf(me, x.linked), x.survey.RunnableDataDir(me); own != x.own || runs != x.runs {
			t.Errorf("%s: own %q and runs %q, want %q and %q", name, own, runs, x.own, x.runs)
		}
	}
}

func FuzzParseSurvey(f *testing.F) {
	f.Add("/h/fleet-agent/local\x00local\x00box\x00shared locked\x00/etc\x00\x00\x00\x00")
	f.Fuzz(func(t *testing.T, out string) {
		for _, c := range ParseSurvey(out) {
			if !IsPerHostDir(c.DataDir) || c.RunsHere && c.RunsElsewhere {
				t.Errorf("accepted %+v", c)
			}
		}
	})
}
