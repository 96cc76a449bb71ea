package planner

import "testing"

func TestUnhealthyVersionStopsSpreading(t *testing.T) { // R53
	stories{
		"one machine is healthy":            {"expired c; sync", "c v2"},
		"a later machine is":                {"install; crash c; label d; sync", "d v2"},
		"none is":                           {"crash b; expired c; sync", "warning: till=v2 failed its health check, and no machine passes it, so the orders of c wait; to see what to do, run: fleet; c v2"},
		"a replaced machine does not count": {"label b replaced-by=d; old-plane; expired c; sync", "warning: till=v2 failed its health check, and no machine passes it; c v2"},
		"a named machine passes":            {"crash b; again c", "c loses v2 (asked); warning: till=v2 failed its health check, and no machine passes it; c v2"},
		"a repair does not wait":            {"crash b; old-agent a; expired c; again site=y", "c v1; warning: till=v2 failed its health check, and no machine passes it, so the orders of c wait; to see what to do, run: fleet; c v2"},
		"nor does that of the version":      {"crash b; again a", "a v2"},
		"it needs attention":                {"waits c --for=version_unhealthy; ls", "a: again; v2 halts [c], back [till -l role=kiosk]"},
		"until a later version comes":       {"waits c --for=version_unhealthy,later_release; ls", "a: again"},
		"or the machine is replaced":        {"waits c --for=version_unhealthy; label c replaced-by=d; ls", "a: again"},
	}.check(t, "publish v1; install; publish v2; install a b; crash a; label c site=y; ")
}
