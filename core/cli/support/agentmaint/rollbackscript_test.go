package agentmaint

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// swappingAgentd imitates an agentd whose rollback exchanges its two versions. The files "fails" and "trial" make the
// rollback fail, and make the previous version run on trial.
const swappingAgentd = `#!/bin/sh
cd "${0%/current/agentd}"
current=$(readlink current) previous=$(readlink previous)
case $1 in
status) [ -e trial ] && current=$previous; echo "  \"artifact\": \"${current##*/}\"," ;;
rollback)
  [ -e fails ] && { echo "${previous##*/}" >held; exit 1; }
  echo "${current##*/}" >held; ln -sfn "$previous" current; ln -sfn "$current" previous ;;
esac`

func TestRollbackScriptIsRepeatableOnOlderAgent(t *testing.T) {
	data := t.TempDir()
	for link, version := range map[string]string{"current": "versions/bad", "previous": "versions/good"} {
		dir := filepath.Join(data, version)
		err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(dir+"/agentd", []byte(swappingAgentd), 0o700), os.Symlink(version, filepath.Join(data, link)))
		if err != nil {
			t.Fatal(err)
		}
	}

	for i, step := range []struct {
		args, obstacle, want string
	}{
		{"rollback --forward", "", "bad"},
		{"rollback", "fails", "bad"},
		{"rollback", "trial", "bad"},
		{"rollback", "", "good"},
		{"rollback", "", "good"},
		{"rollback", "held", "good"}, // a failed update has replaced the file
		{"rollback --forward", "fails", "good"},
		{"rollback", "", "good"},
		{"rollback --forward", "", "bad"},
		{"rollback --forward", "", "bad"},
		{"rollback", "", "good"},
	} {
		obstacle := filepath.Join(data, step.obstacle)
		if step.obstacle != "" {
			os.WriteFile(obstacle, nil, 0o600)
		}
		cmd := exec.CommandContext(t.Context(), "/bin/sh", append([]string{"-c", RollbackScript, "agentd"}, strings.Fields(step.args)...)...)
		cmd.Env = append(os.Environ(), "FLEET_AGENTD="+data+"/current/agentd")
		out, err := cmd.CombinedOutput()
		if step.obstacle != "" {
			os.Remove(obstacle)
		}

		current, _ := os.Readlink(filepath.Join(data, "current"))
		if filepath.Base(current) != step.want || (err != nil) != (step.obstacle != "" && step.obstacle != "held") {
			t.Fatalf("step %d, %+v: got %s, %v: %s", i, step, current, err, out)
		}
	}
}
