package sshproxy

import (
	"encoding/binary"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/protocol/wire"
)

// windowSize is the payload of window-change (RFC 4254, section 6.7).
type windowSize struct{ Cols, Rows, Width, Height uint32 }

func (s windowSize) terminalSize() agentclient.TerminalSize {
	return agentclient.TerminalSize{Rows: uint16(s.Rows), Cols: uint16(s.Cols), Width: uint16(s.Width), Height: uint16(s.Height)}
}

// terminalRequest is the payload of pty-req (RFC 4254, section 6.2).
type terminalRequest struct {
	Term                      string
	Cols, Rows, Width, Height uint32
	Modes                     []byte
}

func (r terminalRequest) pty() *wire.PTY {
	return &wire.PTY{
		Term: r.Term, Rows: uint16(r.Rows), Cols: uint16(r.Cols), Width: uint16(r.Width), Height: uint16(r.Height),
		Modes: parseModes(r.Modes), SetsSSHTTY: true,
	}
}

// parseModes reads opcodes, each with a value of four bytes (RFC 4254, section 8). Opcode 0 ends the list, and so does an
// undefined one, whose length is unknown.
func parseModes(encoded []byte) map[uint8]uint32 {
	const firstUndefined, modeBytes = 160, 5
	modes := map[uint8]uint32{}
	for ; len(encoded) >= modeBytes; encoded = encoded[modeBytes:] {
		opcode := encoded[0]
		if opcode == 0 || opcode >= firstUndefined {
			break
		}
		modes[opcode] = binary.BigEndian.Uint32(encoded[1:])
	}
	return modes
}
