// A payments service in GORM, with golang-migrate. tests/drivers/teams/test_story.py describes its commands.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/clause"
	"gorm.io/gorm/logger"
)

var retryable = []string{"40001", "08007", "57P03"}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func orders() <-chan Payment {
	payments := make(chan Payment)
	go func() {
		defer close(payments)
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			var order struct {
				ID, Amount   string
				Payer, Payee uint
				Memo         *string
				Created      time.Time
			}
			check(json.Unmarshal(lines.Bytes(), &order))
			payments <- Payment{
				ID: order.ID, PayerID: order.Payer, PayeeID: order.Payee,
				Amount: order.Amount, Memo: order.Memo, CreatedAt: order.Created,
			}
		}
	}()
	return payments
}

func book(tx *gorm.DB, payment Payment) error {
	created := tx.Clauses(clause.OnConflict{DoNothing: true}).Create(&payment)
	if created.Error != nil || created.RowsAffected == 0 {
		return created.Error
	}
	changes := map[uint]string{payment.PayerID: "-" + payment.Amount, payment.PayeeID: payment.Amount}
	for _, id := range []uint{min(payment.PayerID, payment.PayeeID), max(payment.PayerID, payment.PayeeID)} {
		err := tx.Model(&Account{ID: id}).Update("balance", gorm.Expr("balance + ?", changes[id])).Error
		if err != nil {
			return err
		}
	}
	return nil
}

func pay(db *gorm.DB, payment Payment) {
	for {
		err := db.Transaction(func(tx *gorm.DB) error { return book(tx, payment) })
		if failure, ok := errors.AsType[*pgconn.PgError](err); !ok || !slices.Contains(retryable, failure.Code) {
			check(err)
			fmt.Println(payment.ID)
			return
		}
		time.Sleep(rand.N(100 * time.Millisecond))
	}
}

func nested(tx *gorm.DB) error {
	check(tx.Create(&Account{Name: "outer"}).Error)
	err := tx.Transaction(func(tx *gorm.DB) error {
		check(tx.Create(&Account{Name: "inner"}).Error)
		return tx.Create(&Account{Name: "outer"}).Error
	})
	if failure, ok := errors.AsType[*pgconn.PgError](err); ok {
		fmt.Println(failure.Code)
	}
	return tx.Create(&Account{Name: "after"}).Error
}

func main() {
	db := must(gorm.Open(postgres.Open(""), &gorm.Config{Logger: logger.Discard}))
	switch command, arguments := os.Args[1], os.Args[2:]; command {
	case "generate":
		generate(db, arguments[0])
	case "migrate":
		migrateUp()
	case "open":
		for _, name := range arguments {
			account := Account{Name: name}
			check(db.Create(&account).Error)
			fmt.Println(account.ID)
		}
	case "load":
		var payments []Payment
		for payment := range orders() {
			payments = append(payments, payment)
		}
		check(db.Create(&payments).Error)
	case "pay":
		var workers sync.WaitGroup
		payments := orders()
		for range 4 {
			workers.Go(func() {
				for payment := range payments {
					pay(db, payment)
				}
			})
		}
		workers.Wait()
	case "nested":
		check(db.Transaction(nested))
	case "page":
		var payments []Payment
		check(db.Joins("Payer").Order("created_at DESC").Limit(10).Find(&payments).Error)
		for _, each := range payments {
			fmt.Println(each.ID, each.Payer.Name, each.Amount, each.CreatedAt.Unix())
		}
	case "history":
		var balances []string
		query := "SELECT h.data.balance FROM history(accounts) h WHERE h.metadata.id = ? ORDER BY h.metadata.version"
		check(db.Raw(query, arguments[0]).Scan(&balances).Error)
		for _, balance := range balances {
			fmt.Println(balance)
		}
	case "receipt":
		var receipt string
		check(db.Raw("SELECT stele_receipt('payments', ?)", arguments[0]).Scan(&receipt).Error)
		fmt.Println(receipt)
	default:
		log.Fatalf("unknown command %q", command)
	}
}
