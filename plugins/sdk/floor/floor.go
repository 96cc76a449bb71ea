// Package floor holds the limits of the blockers disk_floor and memory_floor. The probe reports a blocker below a
// limit, and agentd runs the probes when a measurement crosses one. The package must import nothing, because agentd
// must not link gRPC.
package floor

// The limits, in free bytes. Below a Warn limit the blocker is a warning. Below a Block limit it blocks.
const (
	DiskBlock   = 256 << 20
	DiskWarn    = 1 << 30
	MemoryBlock = 64 << 20
	MemoryWarn  = 256 << 20
)
