#!/bin/sh
# Runs a RabbitMQ node in the current folder, which has its rabbitmq.config. The tests and the benchmarks use this.
# The arguments are the program rabbitmq-server and two free ports. Ending the process group ends all of it.

export HOME="$PWD" ERL_EPMD_ADDRESS=127.0.0.1 ERL_EPMD_PORT="$2" RABBITMQ_DIST_PORT="$3"
export RABBITMQ_NODENAME=rabbit@localhost RABBITMQ_LOGS=- RABBITMQ_LOG_BASE="$PWD" RABBITMQ_MNESIA_BASE="$PWD"
export RABBITMQ_CONFIG_FILE="$PWD/rabbitmq.config" RABBITMQ_ADVANCED_CONFIG_FILE="$PWD/none.config"
export RABBITMQ_CONF_ENV_FILE="$PWD/none" RABBITMQ_ENABLED_PLUGINS_FILE="$PWD/plugins"
export RABBITMQ_SERVER_ERL_ARGS='+S 1:1 +SDcpu 1:1 +SDio 2 +sbwt none +sbwtdcpu none +sbwtdio none'
export RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS='-kernel inet_dist_use_interface {127,0,0,1}'

# Erlang would start a port mapper that outlives the node, unless one runs already.
epmd &
exec "$1"
