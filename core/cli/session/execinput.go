package session

import (
	"fmt"
	"io"

	"fleet.example/fleet/core/cli/support/scriptfile"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/stdio"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/batch"
)

// maxSharedInput is the size limit, in bytes, for standard input when fleet exec runs on several machines. The
// input may be secret, so it is buffered in memory and not in a temporary file.
const maxSharedInput = 64 << 20

// readStdinForAllMachines reads the standard input that fleet sends to several machines. It reads everything before any
// command starts, so that no machine runs half a script.
func readStdinForAllMachines(c *command.Call) ([]byte, error) {
	if command.IsTerminal(c.Stdin) {
		c.Notef("fleet: type the input for all machines, then press Ctrl-D")
	}

	input, err := io.ReadAll(io.LimitReader(c.InterruptibleStdin(), maxSharedInput+1))
	if err != nil && !stdio.IsEndOfInput(err) {
		return nil, fmt.Errorf("cannot read standard input: %w", err)
	}
	if len(input) > maxSharedInput {
		return nil, fault.Usagef("the input is too large for several machines (limit %s); no command was started", printable.Size(maxSharedInput)).
			WithHint("fleet cp copies a file of any size to many machines")
	}

	return input, nil
}

// prepareScriptAsStdin makes the session read the script of --script from its standard input, so that it is in no list of
// processes.
func (r *execRun) prepareScriptAsStdin() (err error) {
	if r.bufferedStdin, err = scriptfile.Read(r.call, r.opts.scriptFile); err != nil {
		return err
	}
	var wrapper []string
	for _, word := range batch.StdinScriptCommand(r.bufferedStdin, []wire.Exact{scriptfile.DisplayName(r.opts.scriptFile)}) {
		wrapper = append(wrapper, string(word))
	}
	r.request.Argv = append(wrapper, r.request.Argv...)
	r.request.OpenStdin = true
	return nil
}
