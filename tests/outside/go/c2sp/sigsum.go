// Both sides of C2SP tlog-witness, by sigsum.org/sigsum-go.

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"sync"
	"time"

	"sigsum.org/sigsum-go/pkg/api"
	"sigsum.org/sigsum-go/pkg/checkpoint"
	"sigsum.org/sigsum-go/pkg/client"
	"sigsum.org/sigsum-go/pkg/crypto"
	"sigsum.org/sigsum-go/pkg/merkle"
	"sigsum.org/sigsum-go/pkg/requests"
	"sigsum.org/sigsum-go/pkg/server"
	"sigsum.org/sigsum-go/pkg/types"
)

// A foreignWitness takes the place of the command sigsum-witness, which accepts only Sigsum's own origins.
//
// The HTTP handler, the parser, the check of consistency and the cosignature are Sigsum's.
type foreignWitness struct {
	name   string
	signer crypto.Signer
	logs   map[string]checkpoint.NoteVerifier
	mutex  sync.Mutex
	latest map[string]types.TreeHead
}

// witness ADDRESS NAME PRIVATE-KEY LOG-KEY… serves until it is killed.
func serveWitness(arguments []string) any {
	w := foreignWitness{
		name:   arguments[1],
		signer: must(crypto.SignerFromHex(arguments[2])),
		logs:   map[string]checkpoint.NoteVerifier{},
		latest: map[string]types.TreeHead{},
	}
	for _, text := range arguments[3:] {
		key := parsedKey(text)
		w.logs[key.Name], w.latest[key.Name] = key, types.NewEmptyTreeHead()
	}
	check(http.ListenAndServe(arguments[0], server.NewWitness(&server.Config{}, &w)))
	return nil
}

func parsedKey(text string) (key checkpoint.NoteVerifier) {
	check(key.FromString(text))
	return key
}

func (w *foreignWitness) AddCheckpoint(
	_ context.Context, request requests.AddCheckpoint,
) ([]checkpoint.CosignatureLine, error) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	head := request.Checkpoint
	key, known := w.logs[head.Origin]
	if !known {
		return nil, api.ErrNotFound
	}
	// Checkpoint.Verify would verify a text with Sigsum's origin in place of the checkpoint's.
	signed := []byte(head.FormatCheckpoint(head.Origin))
	if head.KeyId != key.KeyId || !crypto.Verify(&key.PublicKey, signed, &head.Signature) {
		return nil, api.ErrForbidden
	}
	latest := w.latest[head.Origin]
	if request.OldSize != latest.Size {
		return nil, api.ErrConflict.WithOldSize(latest.Size)
	}
	if err := request.Proof.Verify(&latest, &head.TreeHead); err != nil {
		return nil, api.ErrUnprocessableEntity.WithError(err)
	}
	w.latest[head.Origin] = head.TreeHead
	cosignature, err := head.Cosign(w.signer, uint64(time.Now().Unix()))
	public := w.signer.Public()
	id := checkpoint.NewWitnessKeyId(w.name, &public)
	return []checkpoint.CosignatureLine{{KeyName: w.name, KeyId: id, Cosignature: cosignature}}, err
}

// submit URL WITNESS-KEY PRIVATE-KEY acts as a Sigsum log that asks a witness for cosignatures.
//
// Standard input has a JSON array of requests. A request's log has one leaf for each byte of `leaves`.
func submit(arguments []string) any {
	witness, key := client.New(client.Config{URL: arguments[0]}), parsedKey(arguments[1])
	signer := must(crypto.SignerFromHex(arguments[2]))
	public := signer.Public()
	origin := types.SigsumCheckpointOrigin(&public)
	var steps []struct {
		Old    uint64
		Leaves string
	}
	check(json.NewDecoder(os.Stdin).Decode(&steps))
	var outcomes []string
	for _, step := range steps {
		tree := merkle.NewTree()
		for i := range step.Leaves {
			leaf := merkle.HashLeafNode([]byte(step.Leaves[:i+1]))
			tree.AddLeafHash(&leaf)
		}
		head := types.TreeHead{Size: tree.Size(), RootHash: tree.GetRootHash()}
		request := requests.AddCheckpoint{
			OldSize: step.Old,
			Proof:   types.ConsistencyProof{Path: must(tree.ProveConsistency(step.Old, head.Size))},
			Checkpoint: checkpoint.Checkpoint{
				SignedTreeHead: must(head.Sign(signer)),
				Origin:         origin,
				KeyId:          checkpoint.NewLogKeyId(origin, &public),
			},
		}
		lines, err := witness.AddCheckpoint(context.Background(), request)
		if size, isConflict := api.ErrorConflictOldSize(err); isConflict {
			outcomes = append(outcomes, fmt.Sprintf("conflict at %d", size))
		} else if err != nil {
			outcomes = append(outcomes, fmt.Sprintf("status %d", api.ErrorStatusCode(err)))
		} else {
			must(request.Checkpoint.VerifyCosignatureByKey(lines, &key.PublicKey))
			outcomes = append(outcomes, "cosigned")
		}
	}
	return outcomes
}
