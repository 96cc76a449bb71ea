package teamdir

import (
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
)

func TestModeDecidesFeatures(t *testing.T) {
	team := func(carrier teamlist.Carrier, at *Depot) *View {
		return &View{Chain: &ChainView{Carrier: carrier}, Settings: &Settings{Depot: at}}
	}

	const old = "team_not_upgraded"
	for name, test := range map[string]struct {
		view            *View
		mode            Mode
		chain, upgraded string // the codes of the refusals
	}{
		"no team":           {nil, NoTeam, "no_team", "no_team"},
		"no chain":          {&View{}, Unchained, old, old},
		"no carrier":        {team("", &Depot{}), Chained, "", old},
		"git by choice":     {team(teamlist.CarrierGit, &Depot{}), Git, "", ""},
		"moved to a bucket": {team(teamlist.CarrierDepot, &Depot{Bucket: "b"}), Git, "", ""},
		"depot removed":     {team(teamlist.CarrierDepot, nil), Git, "", ""},
		"built-in depot":    {team(teamlist.CarrierDepot, &Depot{}), BuiltIn, "", ""},
	} {
		mode := test.view.Mode()
		chain := fault.CodeOf(mode.RequireChain("it"))
		upgraded := fault.CodeOf(mode.RequireUpgraded("it"))
		if mode != test.mode || chain != test.chain || upgraded != test.upgraded {
			t.Errorf("%s: got %d, %q and %q", name, mode, chain, upgraded)
		}
		if err := mode.RequireWritable(); (fault.CodeOf(err) == old) != (test.mode == Unchained) {
			t.Errorf("%s: RequireWritable returned %v", name, err)
		}
	}
}
