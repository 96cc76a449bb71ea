package wire

import (
	"testing"
	"time"
)

func TestEveryLimitRestrictsKey(t *testing.T) { // R37, R46
	unlimited := Signer{Limits: &SignerLimits{}}
	for name, limits := range map[string]SignerLimits{
		"command": {Commands: [][]string{{"true"}}},
		"script":  {Scripts: []AllowedScript{{Name: "a"}}},
		"files":   {Files: true},
		"release": {Releases: []string{"till"}},
		"fetch":   {Fetch: []string{"/srv"}},
		"machine": {On: []string{MachineTag("here")}},
		"view":    {View: true},
		"expiry":  {Until: Time{Time: time.Unix(100, 0)}},
	} {
		key := Signer{Limits: &limits}
		for what, holds := range map[string]bool{
			"Kind":       key.Kind() == SignerLimited,
			"Confined":   key.Confined() == (name != "expiry"),
			"SameRights": key.SameRights(Signer{Limits: new(limits)}) && !key.SameRights(unlimited) && !key.SameRights(Signer{}),
			"CountsOn":   key.CountsOn("here.key") && key.CountsOn("there.key") == (name != "machine"),
			"MayPublish": key.MayPublish("till") == (name == "release" || name == "expiry"),
			"Expired":    !key.Expired(time.Unix(99, 0)) && key.Expired(time.Unix(100, 0)) == (name == "expiry"),
		} {
			if !holds {
				t.Errorf("%s limit: %s is wrong", name, what)
			}
		}
	}

	if (Signer{Limits: &SignerLimits{View: true, Releases: []string{"till"}}}).MayPublish("till") {
		t.Error("a key that only views may publish")
	}
}
