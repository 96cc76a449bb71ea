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
		"files":   {AllowFiles: true},
		"release": {Releases: []string{"till"}},
		"fetch":   {FetchDirs: []string{"/srv"}},
		"machine": {OnMachines: []string{MachineTag("here")}},
		"view":    {ViewOnly: true},
		"expiry":  {Until: Time{Time: time.Unix(100, 0)}},
	} {
		key := Signer{Limits: &limits}
		for what, holds := range map[string]bool{
			"Kind":       key.Kind() == SignerLimited,
			"Confined":   key.HasAllowlist() == (name != "expiry"),
			"SameRights": key.SameRights(Signer{Limits: new(limits)}) && !key.SameRights(unlimited) && !key.SameRights(Signer{}),
			"CountsOn":   key.IsValidOn("here.key") && key.IsValidOn("there.key") == (name != "machine"),
			"MayPublish": key.MayPublish("till") == (name == "release" || name == "expiry"),
			"Expired":    !key.Expired(time.Unix(99, 0)) && key.Expired(time.Unix(100, 0)) == (name == "expiry"),
		} {
			if !holds {
				t.Errorf("%s limit: %s is wrong", name, what)
			}
		}
	}

	if (Signer{Limits: &SignerLimits{ViewOnly: true, Releases: []string{"till"}}}).MayPublish("till") {
		t.Error("a key that only views may publish")
	}
}
