// Checkpoints, cosignatures and policies, by github.com/transparency-dev/formats.

package main

import (
	"crypto/rand"
	"io"
	"os"

	"github.com/transparency-dev/formats/log"
	formats "github.com/transparency-dev/formats/note"
	"github.com/transparency-dev/formats/witness"
	"golang.org/x/mod/sumdb/note"
)

type opened struct {
	Origin string `json:"origin"`
	Size   uint64 `json:"size"`
	Root   []byte `json:"root"`
	// Cosigned has the time of each verified cosignature, by verifier key.
	Cosigned map[string]int64 `json:"cosigned"`
}

// open LOG-KEY COSIGNER-KEY… verifies the checkpoint on standard input.
func open(keys []string) any {
	return verified(must(io.ReadAll(os.Stdin)), keys[0], keys[1:])
}

func verified(text []byte, logKey string, cosignerKeys []string) opened {
	signer := must(formats.NewVerifier(logKey))
	var cosigners []note.Verifier
	for _, key := range cosignerKeys {
		cosigners = append(cosigners, must(formats.NewVerifierForCosignatureV1(key)))
	}
	checkpoint, _, signed, err := log.ParseCheckpoint(text, signer.Name(), signer, cosigners...)
	check(err)
	cosigned := map[string]int64{}
	for _, signature := range signed.Sigs {
		for i, cosigner := range cosigners {
			if signature.Name == cosigner.Name() && signature.Hash == cosigner.KeyHash() {
				cosigned[cosignerKeys[i]] = must(formats.CoSigV1Timestamp(signature)).Unix()
			}
		}
	}
	return opened{checkpoint.Origin, checkpoint.Size, checkpoint.Hash, cosigned}
}

// cosign LOG-KEY NAME ed25519|ml-dsa cosigns the checkpoint on standard input with a new key.
func cosign(arguments []string) any {
	signer, name := must(formats.NewVerifier(arguments[0])), arguments[1]
	_, _, signed, err := log.ParseCheckpoint(must(io.ReadAll(os.Stdin)), signer.Name(), signer)
	check(err)
	var private, public string
	if arguments[2] == "ml-dsa" {
		private, public, err = formats.GenerateMLDSAKey(name)
	} else if private, public, err = note.GenerateKey(rand.Reader, name); err == nil {
		public, err = formats.VKeyToCosignatureV1(public)
	}
	check(err)
	text := must(note.Sign(signed, must(formats.NewSignerForCosignatureV1(private))))
	return map[string]string{"key": public, "note": string(text)}
}

// satisfies POLICY-FILE tells whether the checkpoint on standard input meets the policy's quorum.
func satisfies(arguments []string) any {
	return must(witness.ParsePolicy(must(os.ReadFile(arguments[0])))).Satisfied(must(io.ReadAll(os.Stdin)))
}
