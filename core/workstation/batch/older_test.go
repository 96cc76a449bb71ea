package batch

import (
	"reflect"
	"slices"
	"testing"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/lookup"
)

func TestWhatOlderProgramsGet(t *testing.T) {
	agentLacks := func(feature string) planeclient.MissingFeatures {
		return planeclient.MissingFeatures{Agents: map[string]planeclient.MissingFeatureSet{"box": {feature: true}}}
	}
	planeLacks := func(feature string) planeclient.MissingFeatures {
		return planeclient.MissingFeatures{Plane: planeclient.MissingFeatureSet{feature: true}}
	}
	noBatches := agentLacks(wire.FeatureBatches)
	noReleases := agentLacks(wire.FeatureReleases)
	script := orderspec.Work{Script: []byte("true"), InTurn: true}
	phases := orderspec.Work{Phases: new(wire.OrderPhases)}

	release := orderspec.Work{Release: &wire.ReleaseMark{Name: "till", Version: "v1"}}
	for name, c := range map[string]struct {
		job        Job
		older      planeclient.MissingFeatures
		olderPlane bool
		want       string // the form of the order, or the code of the refusal
	}{
		"new agent":                {job: Job{Work: script}, want: "script"},
		"script":                   {job: Job{Work: script}, older: noBatches, want: "wrapped"},
		"script at older plane":    {job: Job{Work: script}, olderPlane: true, want: "wrapped"},
		"command":                  {job: Job{Work: orderspec.Work{InTurn: true}}, older: noBatches, want: "command"},
		"script with input":        {job: Job{Work: script, SecretInputs: SecretInputs{Stdin: []byte("x")}}, older: noBatches, want: tooold.CodeAgent},
		"files":                    {job: Job{Work: orderspec.Work{Files: NewLocalFiles("/a").BaseNames()}}, older: noBatches, want: tooold.CodeAgent},
		"repair":                   {job: Job{Work: orderspec.Work{IsRepair: true}}, older: noBatches, want: tooold.CodeAgent},
		"window":                   {job: Job{Work: orderspec.Work{NotBefore: noon}}, older: noBatches, want: tooold.CodeAgent},
		"phases":                   {job: Job{Work: phases}, older: agentLacks(wire.FeaturePhases), want: tooold.CodeAgent},
		"phases at older plane":    {job: Job{Work: phases}, older: planeLacks(wire.FeaturePhases), want: fault.CodeOf(tooold.Plane(""))},
		"each":                     {job: Job{Work: orderspec.Work{EachName: "dir"}}, older: noReleases, want: tooold.CodeAgent},
		"files of a limited key":   {job: Job{Work: orderspec.Work{GuardFiles: true}}, older: noReleases, want: tooold.CodeAgent},
		"release":                  {job: Job{Work: release}, older: noReleases, want: "left out"},
		"release at older plane":   {job: Job{Work: release}, older: planeLacks(wire.FeatureReleases), want: fault.CodeOf(tooold.Plane(""))},
		"feature that is not used": {job: Job{Work: script}, older: noReleases, want: "script"},
	} {
		c.job.Work.Argv = []wire.Exact{"up.sh"}
		po := &PendingOrder{Machine: lookup.Machine{ID: "box"}, job: &c.job}
		plan := Plan{Pending: []*PendingOrder{po}}
		err := plan.markMissingFeatures(c.older, c.olderPlane)
		if err == nil {
			err = skipOrRefuseUnsupported(plan.Pending)
		}

		o := buildOrder(po, 0, noon)
		got := "command"
		switch {
		case err != nil:
			got = fault.CodeOf(err)
		case po.SkipErr != nil:
			got = "left out"
		case po.predatesBatches && o.NeedsBatchFeature():
			got = "unreadable"
		case len(o.Script) > 0:
			got = "script"
		case o.Argv[0] == "sh" && string(o.Input) == "true":
			got = "wrapped"
		}

		if got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

// An older agent rejects an order with an unknown field, so each new field of Work needs a row in featureNeeds.
func TestFeatureNeedsCoverEveryFieldOfWork(t *testing.T) {
	knownSinceBatches := []string{
		"Argv", "Script", "Workspace", "Dir", "TimeoutS", "Replaces", "RunAlone", "InTurn", "IsRepair", "NotBefore",
		"Files", "FilesSHA256", "FetchPaths", "ValidUntil", "Lifetime",
	}

	for field := range reflect.TypeFor[orderspec.Work]().Fields() {
		var work orderspec.Work
		setExample(t, reflect.ValueOf(&work).Elem().FieldByIndex(field.Index))
		hasRow := slices.ContainsFunc(featureNeeds, func(need featureNeed) bool { return need.isNeededBy(&work) })
		if want := !slices.Contains(knownSinceBatches, field.Name); hasRow != want {
			t.Errorf("Work.%s has a row in featureNeeds: got %t, want %t", field.Name, hasRow, want)
		}
	}
}

func TestFeatureNeedsCoverEveryOrderFeature(t *testing.T) {
	checked := []string{wire.FeatureBatches, wire.FeatureDepotPuts, wire.FeatureRelays} // these have their own checks
	for _, need := range featureNeeds {
		checked = append(checked, need.feature)
		if !slices.Contains(wire.OrderFeatures, need.feature) {
			t.Errorf("the row for %s has no effect, because %q is not in wire.OrderFeatures", need.flagsText, need.feature)
		}
	}

	for _, feature := range wire.OrderFeatures {
		if !slices.Contains(checked, feature) {
			t.Errorf("featureNeeds has no row for %q", feature)
		}
	}
}
