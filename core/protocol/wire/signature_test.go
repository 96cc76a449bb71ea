package wire

import (
	"slices"
	"testing"
)

func TestEachPurposeHasItsOwnNamespace(t *testing.T) { // R37
	all := []string{
		NamespaceLogin, NamespaceAdmit, NamespaceChange, NamespaceBackup, NamespaceArtifact, NamespaceMaterial,
		NamespaceBatch, NamespaceRoom, NamespaceDepotTeam, NamespacePass, NamespaceTeam, NamespaceOrder,
	}
	for i, namespace := range all {
		if slices.Contains(all[:i], namespace) {
			t.Errorf("%s serves two purposes", namespace)
		}
	}
}
