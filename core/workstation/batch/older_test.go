package batch

import (
	"encoding/json"
	"net/http"
	"reflect"
	"slices"
	"testing"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

func TestOldAgentGetsOnlyWhatItsUpgradeNeeds(t *testing.T) {
	old := planeclient.AgentSupport{IsTooOld: true}
	oldest := planeclient.AgentSupport{IsTooOld: true, PredatesBatches: true}
	unknown := planeclient.AgentSupport{PredatesBatches: true}
	script := orderspec.Work{Script: []byte("true"), InTurn: true}
	update := orderspec.Work{Script: []byte("true"), IsRepair: true, Files: NewLocalFiles("/a").BaseNames()}

	for name, c := range map[string]struct {
		job   Job
		agent planeclient.AgentSupport
		want  string
	}{
		"fleet run":                   {Job{Work: script, NeedsSupportedAgent: true}, planeclient.AgentSupport{}, "script"},
		"fleet run, old agent":        {Job{Work: script, NeedsSupportedAgent: true}, old, "left out"},
		"fleet run, never checked in": {Job{Work: script, NeedsSupportedAgent: true}, unknown, "script"},
		"update, old agent":           {Job{Work: update}, old, "script"},
		"update, oldest agent":        {Job{Work: update}, oldest, "left out"},
		"command, oldest agent":       {Job{Work: orderspec.Work{InTurn: true}}, oldest, "command"},
		"script, oldest agent":        {Job{Work: script}, oldest, "wrapped"},
		"script with input, oldest":   {Job{Work: script, SecretInputs: SecretInputs{Stdin: []byte("x")}}, oldest, "left out"},
		"start time, oldest agent":    {Job{Work: orderspec.Work{NotBefore: noon}}, oldest, "left out"},
		"phases, never checked in":    {Job{Work: orderspec.Work{Phases: new(wire.OrderPhases)}}, unknown, "left out"},
	} {
		c.job.Work.Argv = []wire.Exact{"up.sh"}
		po := &PendingOrder{job: &c.job, agent: c.agent}
		(&Plan{client: newBench(t, 0).Client, Pending: []*PendingOrder{po}}).skipUnsupportedAgents(t.Context())

		o := buildOrder(po, 0, noon)
		got := "command"
		switch {
		case po.SkipErr != nil:
			got = "left out"
		case po.agent.PredatesBatches && o.NeedsBatchFeature():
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

// An old agent rejects an order with an unknown field, so isSupported must know each new field of Work.
func TestOldAgentGetsNoFieldThatItDoesNotKnow(t *testing.T) {
	knownSinceBatches := []string{
		"Argv", "Script", "Workspace", "Dir", "TimeoutS", "Replaces", "RunAlone", "InTurn", "IsRepair", "NotBefore",
		"Files", "FilesSHA256", "FetchPaths", "ValidUntil", "Lifetime",
	}

	for field := range reflect.TypeFor[orderspec.Work]().Fields() {
		po := &PendingOrder{job: new(Job), agent: planeclient.AgentSupport{IsTooOld: true}}
		setExample(t, reflect.ValueOf(&po.job.Work).Elem().FieldByIndex(field.Index))
		if got, want := po.isSupported(), slices.Contains(knownSinceBatches, field.Name); got != want {
			t.Errorf("an old agent gets Work.%s: got %t, want %t", field.Name, got, want)
		}
	}
}

func TestDeletedMachineIsNotCalledTooOld(t *testing.T) {
	b := newBench(t, 1)
	gone := b.machines[0]
	b.older = []string{gone.ID}
	b.get = func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusGone)
		json.NewEncoder(w).Encode(wire.Error{Error: wire.ErrorDetail{Code: wire.CodeDeleted, DeletedMachine: &wire.Deleted{Machine: gone.ID}}})
	}

	job := &Job{Work: orderspec.Work{IsRepair: true}}
	pending, err := (&Plan{client: b.Client}).prepareRelayOrders(t.Context(), job, b.machines)
	if err != nil {
		t.Fatal(err)
	}
	if got := pending[0].SkipErr; fault.CodeOf(got) != wire.CodeDeleted {
		t.Errorf("got %v, want the deletion", got)
	}
}
