package wire

import (
	"testing"
	"time"
)

func TestEveryLimitRestrictsKey(t *testing.T) { // R37, R46
	unlimited := Signer{Limits: &SignerLimits{}}
	for name, limits := range map[string]SignerLimits{
		"command": {AllowedCommands: [][]string{{"true"}}},
		"script":  {AllowedScripts: []AllowedScript{{Name: "a"}}},
		"files":   {AllowFiles: true},
		"release": {PublishableReleases: []string{"till"}},
		"fetch":   {FetchDirs: []string{"/srv"}},
		"machine": {OnMachineTags: []string{MachineTagFromAudience("here")}},
		"view":    {ViewOnly: true},
		"expiry":  {ValidUntil: Time{Time: time.Unix(100, 0)}},
	} {
		key := Signer{Limits: &limits}
		for what, holds := range map[string]bool{
			"Kind":       key.Kind() == SignerLimited,
			"Confined":   key.HasAllowlist() == (name != "expiry"),
			"SameRights": key.SameRights(Signer{Limits: new(limits)}) && !key.SameRights(unlimited) && !key.SameRights(Signer{}),
			"CountsOn":   key.IsValidOnMachine("here.key") && key.IsValidOnMachine("there.key") == (name != "machine"),
			"MayPublish": key.MayPublish("till") == (name == "release" || name == "expiry"),
			"Expired":    !key.Expired(time.Unix(99, 0)) && key.Expired(time.Unix(100, 0)) == (name == "expiry"),
		} {
			if !holds {
				t.Errorf("%s limit: %s is wrong", name, what)
			}
		}
	}

	if (Signer{Limits: &SignerLimits{ViewOnly: true, PublishableReleases: []string{"till"}}}).MayPublish("till") {
		t.Error("a key that only views may publish")
	}
}
