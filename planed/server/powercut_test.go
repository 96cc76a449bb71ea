package server

import (
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/gatetoken"
)

func TestReceiptKeyIsFlushed(t *testing.T) { // R55
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		(&Server{opts: &Options{Dir: dir}}).receiptKey()
		disk.Require(filepath.Join(dir, datadir.FileReceiptKey))
	})
}

func TestGateTokenIsFlushed(t *testing.T) { // R26
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		must(t, gatetoken.CreateFile(dir+"/gate", 1))
		disk.Require(dir + "/gate")
	})
}
