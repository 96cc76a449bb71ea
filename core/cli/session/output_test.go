package session_test

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/protocol/wire"
)

func TestOutputWithPlaneMatchesGoldenFiles(t *testing.T) {
	inprocess.GoldenWithPlane(t, map[string]string{
		"exec-many-unlinked":       "exec -l env=prod -- true",
		"exec-many-unlinked-jsonl": "exec --all --jsonl --parallel 1 -- true",
		"exec-many-terminal":       "exec --all -t -- top",
		"exec-many-json":           "exec --all --json -- true",
		"exec-missing":             "exec -- true",
		"shell-many":               "shell --all",
		"kill-many":                "kill --all s_x",
		"attach-many":              "attach -l env=prod s_x",
		"help-exec":                "help exec",
	})
}

func TestOutputWithAgentsMatchesGoldenFiles(t *testing.T) {
	inprocess.GoldenWithAgents(t, map[string]string{
		"agent-sessions":            "sessions web-1",
		"agent-sessions-json":       "sessions web-2 --json",
		"agent-sessions-jsonl":      "sessions web-1 --jsonl",
		"agent-sessions-many":       "sessions --all",
		"agent-sessions-many-json":  "sessions --all --json",
		"agent-sessions-many-jsonl": "sessions --all --jsonl --parallel 1",
		"agent-logs":                "logs web-1 -n 3",
		"agent-logs-jsonl":          "logs web-1 -n 3 --jsonl",
		"agent-logs-many":           "logs --all -n 3 --parallel 1",
		"agent-logs-many-jsonl":     "logs --all -n 3 --jsonl --parallel 1",
		"agent-logs-endless":        "logs --all -f --parallel 2",
		"agent-watch-json":          "sessions web-1 --watch --json",
		"forward-help":              "forward --help",
		"forward-others":            "forward web-1 0.0.0.0:1:80",
	})
}

func TestHintForLostLogRequestKeepsFlags(t *testing.T) {
	plane := inprocess.NewPlane(t) // it stores no request for a log
	plane.Machines[0].Agent.Level = wire.CurrentLevel
	plane.Machines[0].Agent.FeatureAnswers = []string{wire.RequestLogs}
	line := "logs web-1 --plane " + plane.URL + " -n 7 --request --wait --timeout 9s"
	if _, said, _ := plane.Run(strings.Fields(line)...); !strings.HasSuffix(said, "hint: fleet "+line+"\n") {
		t.Error(said)
	}
}
