package main

import "time"

type Account struct {
	ID      uint
	Name    string `gorm:"size:40;not null;unique"`
	Balance string `gorm:"type:numeric(12,2);not null;default:0"`
	Fax     *string
}

type Payment struct {
	ID        string `gorm:"type:uuid"`
	PayerID   uint   `gorm:"not null"`
	Payer     *Account
	PayeeID   uint `gorm:"not null"`
	Payee     *Account
	Amount    string    `gorm:"type:numeric(12,2);not null"`
	Memo      *string   `gorm:"size:40"`
	CreatedAt time.Time `gorm:"not null"`
}

var models = []any{&Account{}, &Payment{}}
