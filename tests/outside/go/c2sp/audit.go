// Tiles and proofs, by github.com/transparency-dev/merkle, which has no client for tiles.

package main

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"

	tlog "github.com/transparency-dev/formats/proof"
	"github.com/transparency-dev/merkle/compact"
	"github.com/transparency-dev/merkle/proof"
	"github.com/transparency-dev/merkle/rfc6962"
)

const (
	tileHeight = 8
	tileWidth  = 1 << tileHeight
	hashSize   = 32
)

var (
	hasher = rfc6962.DefaultHasher
	ranges = compact.RangeFactory{Hash: hasher.HashChildren}
)

type ledger struct {
	url   string
	size  uint64
	tiles map[string][]byte
}

// audit URL LOG-KEY reads a whole ledger, with the token in the variable TOKEN.
//
// Standard input has a JSON array of earlier checkpoints, which the newest one must extend.
func audit(arguments []string) any {
	l, key := ledger{url: arguments[0], tiles: map[string][]byte{}}, arguments[1]
	text := l.get("/tlog/checkpoint")
	head := verified(text, key, nil)
	l.size = head.Size

	entries := l.entries()
	tree := ranges.NewEmptyRange(0)
	for _, entry := range entries {
		check(tree.Append(hasher.HashLeaf([]byte(entry)), func(id compact.NodeID, hash []byte) {
			if !bytes.Equal(l.node(id), hash) {
				fail("the entries and the tiles differ at level %d, index %d", id.Level, id.Index)
			}
		}))
	}
	if !bytes.Equal(must(tree.GetRootHash(nil)), head.Root) {
		fail("the entries do not have the checkpoint's root")
	}

	var proofs []string
	for seq, entry := range entries {
		path := l.path(must(proof.Inclusion(uint64(seq), l.size)))
		leaf := hasher.HashLeaf([]byte(entry))
		check(proof.VerifyInclusion(hasher, uint64(seq), l.size, leaf, path, head.Root))
		if seq%tileWidth == 0 || seq%tileWidth == tileWidth-1 || seq == len(entries)-1 {
			l.compare(path, fmt.Sprintf("/proofs/inclusion?seq=%d&size=%d", seq, l.size))
			file := tlog.TLogProof{Index: uint64(seq), Checkpoint: text}
			for _, hash := range path {
				file.Hashes = append(file.Hashes, [hashSize]byte(hash))
			}
			proofs = append(proofs, string(file.Marshal()))
		}
	}

	var earlier []string
	check(json.NewDecoder(os.Stdin).Decode(&earlier))
	var extends []uint64
	for _, each := range earlier {
		old := verified([]byte(each), key, nil)
		path := l.path(must(proof.Consistency(old.Size, l.size)))
		if err := proof.VerifyConsistency(hasher, old.Size, l.size, path, old.Root, head.Root); err != nil {
			fail("the log does not extend the checkpoint of size %d: %v", old.Size, err)
		}
		l.compare(path, fmt.Sprintf("/proofs/consistency?from=%d&to=%d", old.Size, l.size))
		extends = append(extends, old.Size)
	}
	return map[string]any{"checkpoint": head, "entries": entries, "proofs": proofs, "extends": extends}
}

func (l ledger) get(path string) []byte {
	request := must(http.NewRequest(http.MethodGet, l.url+path, nil))
	request.Header.Set("Authorization", "Bearer "+os.Getenv("TOKEN"))
	response := must(http.DefaultClient.Do(request))
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		fail("GET %s: %s", path, response.Status)
	}
	return must(io.ReadAll(response.Body))
}

// tile returns a tile or an entry bundle, of a level with `count` items. Indexes are below 1,000.
func (l ledger) tile(level any, index, count uint64) []byte {
	path := fmt.Sprintf("/tlog/tile/%v/%03d", level, index)
	if width := count - index*tileWidth; width < tileWidth {
		path += fmt.Sprintf(".p/%d", width)
	}
	if l.tiles[path] == nil {
		l.tiles[path] = l.get(path)
	}
	return l.tiles[path]
}

func (l ledger) entries() (found []string) {
	for index := uint64(0); index*tileWidth < l.size; index++ {
		for bundle := l.tile("entries", index, l.size); len(bundle) > 0; {
			end := 2 + int(binary.BigEndian.Uint16(bundle))
			if end > len(bundle) {
				fail("bundle %d is cut off", index)
			}
			found, bundle = append(found, string(bundle[2:end])), bundle[end:]
		}
	}
	return found
}

// node computes the hash of a complete subtree from the one tile that has its descendants.
func (l ledger) node(id compact.NodeID) []byte {
	level, height := id.Level/tileHeight, id.Level%tileHeight
	first := id.Index << height
	tile := l.tile(level, first/tileWidth, l.size>>(level*tileHeight))[first%tileWidth*hashSize:]
	subtree := ranges.NewEmptyRange(0)
	for i := range 1 << height {
		check(subtree.Append(tile[i*hashSize:][:hashSize], nil))
	}
	return must(subtree.GetRootHash(nil))
}

func (l ledger) path(nodes proof.Nodes) [][]byte {
	var hashes [][]byte
	for _, id := range nodes.IDs {
		hashes = append(hashes, l.node(id))
	}
	return must(nodes.Rehash(hashes, hasher.HashChildren))
}

// compare requires that the server's proof equals a verified one.
func (l ledger) compare(path [][]byte, route string) {
	var served struct{ Path []string }
	check(json.Unmarshal(l.get(route), &served))
	same := len(served.Path) == len(path)
	for i := 0; same && i < len(path); i++ {
		same = served.Path[i] == hex.EncodeToString(path[i])
	}
	if !same {
		fail("%s is not the proof that the tiles give", route)
	}
}
