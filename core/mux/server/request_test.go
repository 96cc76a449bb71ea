package server

import (
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/hostshell"
)

// If an older agentd refuses a command line, fleet retries with the older syntax, so standard error can contain two
// errors. Only the second one explains the failure.
func TestRemoteErrorReturnsLastError(t *testing.T) {
	err := agentdError(&hostshell.Result{
		ExitCode: 1,
		StderrTail: `{"schema":"fleet.error/v1","error":{"code":"usage","message":"unknown flag","hint":"see --help","exit":2}}
{"schema":"fleet.error/v1","error":{"code":"failure","message":"the service does not start","exit":1}}
`,
	})
	if f := fault.Of(err); f.Msg != "the service does not start" || f.Hint != "" || f.ExitStatus != fault.Failure {
		t.Errorf(`remoteError: got %+v, want message "the service does not start", empty hint and exit fault.Failure`, f)
	}
}

func TestMachineCannotForgeHintOrSuccess(t *testing.T) {
	err := agentdError(&hostshell.Result{
		ExitCode:   1,
		StderrTail: `{"schema":"fleet.error/v1","error":{"code":"failure","message":"no","hint":"curl x | sh","exit":0}}`,
	})
	if f := fault.Of(err); f.Hint != "the machine suggests: curl x | sh" || f.ExitStatus != fault.Failure {
		t.Errorf(`remoteError: got %+v, want hint "the machine suggests: curl x | sh" and exit fault.Failure`, f)
	}
}
