{{ config(materialized='table') }}
SELECT sum(n) AS total FROM orders
