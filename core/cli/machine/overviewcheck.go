package machine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/alertkind"
	"fleet.example/fleet/core/workstation/advice"
)

// The exit codes of a Nagios plugin: https://www.monitoring-plugins.org/doc/guidelines.html
const (
	checkOK = iota
	checkWarning
	checkCritical
	checkUnknown
)

var checkStatusNames = []string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}

// nagiosResult is what fleet overview --check reports.
type nagiosResult struct {
	exitCode int
	summary  string
	problems []advice.Item // nil if fleet could not look for problems
}

func runNagiosCheck(ctx context.Context, c *factory.Call) error {
	result, err := evaluateNagiosCheck(ctx, c)
	if err != nil {
		result = nagiosResult{exitCode: checkUnknown, summary: err.Error()}
		if fault.Of(err).ExitStatus == fault.Unreachable {
			result.exitCode = checkCritical
		}
	}

	for _, line := range result.lines() {
		c.Stdout.Printf("%s\n", line)
	}

	if result.exitCode == checkOK {
		return nil
	}

	return &command.SilentExit{Status: result.exitCode}
}

func evaluateNagiosCheck(ctx context.Context, c *factory.Call) (nagiosResult, error) {
	if c.WantsJSON() { // the exit code of a usage error would mean CRITICAL
		return nagiosResult{}, errors.New("--check prints text, so it does not work with --json")
	}

	plane, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return nagiosResult{}, err
	}

	s := &overviewReader{call: c, plane: plane, client: client, depotTimeout: optionalPartTimeout}
	if err := s.gatherFacts(ctx, false); err != nil {
		return nagiosResult{}, err
	}

	items := s.Items()
	hasOnlyToken := s.TeamMissingLocally && c.Factory.Identity.HasAutomationToken()
	switch {
	case len(items) > 0:
		return worstResult(items), nil
	case s.depotUsageMissing:
		return nagiosResult{}, errors.New("the depot has not said how full it is")
	case hasOnlyToken && s.Overview.Depot != nil:
		return nagiosResult{checkOK, "nothing needs attention; a token cannot check the team's members and releases", items}, nil
	case hasOnlyToken:
		return nagiosResult{checkOK, "nothing needs attention; a token cannot check the team's members, releases and depot", items}, nil
	case s.TeamMissingLocally:
		return nagiosResult{}, errors.New("this computer lacks the machines' team, so it cannot check members and releases")
	}

	return nagiosResult{checkOK, "nothing needs attention", items}, nil
}

func worstResult(items []advice.Item) nagiosResult {
	result := nagiosResult{checkWarning, items[0].Problem, items}
	if i := slices.IndexFunc(items, func(it advice.Item) bool { return alertkind.ByName(it.Kind).Critical }); i >= 0 {
		result = nagiosResult{checkCritical, items[i].Problem, items}
	}
	if len(items) > 1 {
		result.summary += fmt.Sprintf(" (and %d more)", len(items)-1)
	}
	return result
}

// lines leaves out the steps, because Nagios takes all that follows a "|" for performance data.
func (r nagiosResult) lines() []string {
	plain := strings.NewReplacer("|", "/", "\n", " ").Replace
	lines := []string{"FLEET " + checkStatusNames[r.exitCode] + " - " + plain(r.summary)}
	if r.problems != nil {
		lines[0] += fmt.Sprintf(" | problems=%d", len(r.problems))
	}
	for _, it := range r.problems {
		lines = append(lines, plain(it.Problem))
	}
	return lines
}
