package server

import (
	"os"
	"testing"

	"fleet.example/fleet/contrib/test/leaktest"
)

func TestMain(m *testing.M) { os.Exit(leaktest.Main(m)) }
