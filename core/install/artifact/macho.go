package artifact

import (
	"bytes"
	"debug/macho"
	"fmt"
	"slices"

	"fleet.example/fleet/core/fault"
)

// Load commands of Mach-O programs.
const (
	machoUUID          = 0x1b // LC_UUID
	machoCodeSignature = 0x1d // LC_CODE_SIGNATURE
)

// checkMachO returns an error if a program would not work on a Mac with this architecture. On arm64, the kernel kills
// a program without a code signature. On both, macOS 15 grants access to the local network by a program's UUID. Only
// Build checks this, so an artifact that is already signed installs without a UUID.
func checkMachO(name, arch string, program []byte) error {
	f, err := macho.NewFile(bytes.NewReader(program))
	switch {
	case err != nil && arch == "arm64":
		return fmt.Errorf("%s is not a Mach-O program: %w", name, err)
	case err != nil:
		return nil // for example a script
	case arch == "arm64" && !hasLoadCommand(f, machoCodeSignature):
		return fault.New(fault.Refused, "unsigned_binary", "%s has no code signature, and darwin/arm64 refuses to run it", name)
	case !hasLoadCommand(f, machoUUID):
		return fault.New(fault.Refused, "no_uuid", "%s has no UUID (LC_UUID), so macOS cannot allow it to use the local network", name).
			WithHint("build it without the linker flag -B none")
	}

	return nil
}

func hasLoadCommand(f *macho.File, command uint32) bool {
	return slices.ContainsFunc(f.Loads, func(l macho.Load) bool {
		raw := l.Raw()
		return len(raw) >= 4 && f.ByteOrder.Uint32(raw) == command
	})
}
