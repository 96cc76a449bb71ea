package order

import (
	"fleet.example/fleet/agentd/reserve"
	"fleet.example/fleet/core/system/durable"
)

// maxFile limits the size of the journal's file, in bytes. A full journal is smaller.
const maxFile = 16 << 20

// DiskFile is the path of the journal. It implements JournalFile.
type DiskFile string

func (d DiskFile) Read() ([]byte, error)                 { return durable.ReadPrivate(string(d), maxFile) }
func (d DiskFile) Create(data []byte) error              { return durable.WriteNewFile(string(d), data, 0o600) }
func (d DiskFile) Replace(data []byte) error             { return durable.WriteFile(string(d), data, 0o600) }
func (d DiskFile) ReplaceUsingReserve(data []byte) error { return reserve.WriteFile(string(d), data) }
